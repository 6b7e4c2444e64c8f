//! Parses a template and checks all its branches, including those that a trial rendering would skip.

use gotmpl::parse::{Expr, ListNode, Node, Parser, PipeNode};

use crate::{TemplateError, functions};

pub(crate) fn parse(source: &str, fields: &[&str]) -> Result<ListNode, TemplateError> {
    let (tree, definitions) = Parser::new(source, "{{", "}}")?.parse()?;
    if !definitions.is_empty() {
        return Err(unsupported("`define` and `block` are"));
    }
    check_list(&tree, fields)?;
    Ok(tree)
}

fn unsupported(subject: &str) -> TemplateError {
    TemplateError(format!("{subject} not supported in this template"))
}

fn check_list(list: &ListNode, fields: &[&str]) -> Result<(), TemplateError> {
    list.nodes.iter().try_for_each(|node| match node {
        Node::Text(_) => Ok(()),
        Node::List(list) => check_list(list, fields),
        Node::Action(action) => check_pipe(&action.pipe, fields),
        Node::If(branch) | Node::With(branch) => {
            check_pipe(&branch.pipe, fields)?;
            let mut bodies = std::iter::once(&branch.body).chain(&branch.else_body);
            bodies.try_for_each(|body| check_list(body, fields))
        }
        Node::Range(_) | Node::Break(_) | Node::Continue(_) => Err(unsupported("`range` is")),
        Node::Template(_) | Node::Define(_) => Err(unsupported("`template` and `define` are")),
    })
}

fn check_pipe(pipe: &PipeNode, fields: &[&str]) -> Result<(), TemplateError> {
    let mut arguments = pipe.commands.iter().flat_map(|command| &command.args);
    arguments.try_for_each(|argument| check_expression(argument, fields))
}

fn check_expression(expression: &Expr, fields: &[&str]) -> Result<(), TemplateError> {
    let check_path = |path: &[gotmpl::parse::SmolStr]| match path {
        [] => Ok(()),
        [field] if fields.contains(&field.as_str()) => Ok(()),
        _ => Err(TemplateError(format!(
            "unknown field .{}: the fields are .{}",
            path.join("."),
            fields.join(", .")
        ))),
    };
    match expression {
        Expr::Field(_, path) | Expr::Variable(_, _, path) => check_path(path),
        Expr::Chain(_, inner, path) => check_expression(inner, fields).and_then(|()| check_path(path)),
        Expr::Pipe(_, pipe) => check_pipe(pipe, fields),
        Expr::Identifier(_, name) if !functions::exists(name) => {
            Err(TemplateError(format!("function \"{name}\" is not defined")))
        }
        _ => Ok(()),
    }
}
