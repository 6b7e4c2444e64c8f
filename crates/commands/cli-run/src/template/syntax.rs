//! Parses a template, checks all its branches, and adds the calls that track the line and check what is printed.

use super::functions::{self, AT_LINE, PRINTABLE};
use gotmpl::{
    TemplateError,
    parse::{ActionNode, CommandNode, Expr, ListNode, Node, Number, Parser, PipeNode, Pos},
};
use std::{collections::BTreeSet, mem};

const NO_NESTING: &str = "`define`, `block` and `template` are not supported";

/// A line, and what is wrong there.
type SyntaxError = (usize, String);

/// Returns the tree, and the variables that it names.
pub(super) fn parse(source: &str) -> Result<(ListNode, BTreeSet<String>), SyntaxError> {
    let result = Parser::new(source, "{{", "}}").and_then(Parser::parse);
    let (mut tree, definitions) = result.map_err(|error| match error {
        TemplateError::Parse { line, message, .. } | TemplateError::Lex { line, message, .. } => {
            (line, message)
        }
        error => (1, error.to_string()),
    })?;
    if let Some(definition) = definitions.first() {
        return Err((definition.pos.line, NO_NESTING.to_owned()));
    }
    let mut variables = BTreeSet::new();
    prepare_list(&mut tree, &mut variables)?;
    Ok((tree, variables))
}

fn prepare_list(list: &mut ListNode, variables: &mut BTreeSet<String>) -> Result<(), SyntaxError> {
    for mut node in mem::take(&mut list.nodes) {
        let pos = match &mut node {
            Node::Text(text) => text.pos,
            Node::Break(pos) | Node::Continue(pos) => *pos,
            Node::List(list) => {
                prepare_list(list, variables)?;
                list.pos
            }
            Node::Action(ActionNode { pos, pipe }) => {
                check_pipe(pipe, variables)?;
                if pipe.decl.is_empty() {
                    pipe.commands.push(call(*pos, PRINTABLE, None));
                }
                *pos
            }
            Node::If(branch) | Node::With(branch) | Node::Range(branch) => {
                check_pipe(&branch.pipe, variables)?;
                prepare_list(&mut branch.body, variables)?;
                if let Some(body) = &mut branch.else_body {
                    prepare_list(body, variables)?;
                }
                branch.pos
            }
            Node::Template(node) => return Err((node.pos.line, NO_NESTING.to_owned())),
            Node::Define(node) => return Err((node.pos.line, NO_NESTING.to_owned())),
        };
        let line = Expr::Number(pos, Number::Int(pos.line as i64));
        let pipe = PipeNode {
            pos,
            decl: Vec::new(),
            commands: vec![call(pos, AT_LINE, Some(line))],
            is_assign: false,
        };
        list.nodes.extend([Node::Action(ActionNode { pos, pipe }), node]);
    }
    Ok(())
}

fn call(pos: Pos, function: &str, argument: Option<Expr>) -> CommandNode {
    let mut args = vec![Expr::Identifier(pos, function.into())];
    args.extend(argument);
    CommandNode { pos, args }
}

fn check_pipe(pipe: &PipeNode, variables: &mut BTreeSet<String>) -> Result<(), SyntaxError> {
    let mut arguments = pipe.commands.iter().flat_map(|command| &command.args);
    arguments.try_for_each(|argument| check_expression(argument, variables))
}

fn check_expression(expression: &Expr, variables: &mut BTreeSet<String>) -> Result<(), SyntaxError> {
    match expression {
        Expr::Field(_, path) | Expr::Variable(_, _, path) => {
            variables.extend(path.first().map(ToString::to_string));
            Ok(())
        }
        Expr::Chain(_, inner, _) => check_expression(inner, variables),
        Expr::Pipe(_, pipe) => check_pipe(pipe, variables),
        Expr::Identifier(pos, name) if !functions::names().any(|known| known == name.as_str()) => {
            let advice = match name.as_str() {
                "secret" | "secrets" | "pkiCert" => {
                    "Vault Agent's templates are not supported; select the secrets with options such as --prefix, and \
                     write {{ .NAME }}"
                        .to_owned()
                }
                _ => format!("the functions are {}", Vec::from_iter(functions::names()).join(", ")),
            };
            Err((pos.line, format!("there is no function `{name}`: {advice}")))
        }
        _ => Ok(()),
    }
}
