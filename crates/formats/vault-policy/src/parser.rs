//! Parses a policy's tokens into a tree. Each block label is a level of its own, so `path "a" { … }` and
//! `{"path": {"a": { … }}}` give the same tree.

use super::{
    SyntaxError,
    lexer::{Lexer, Number, Token},
};

/// A value and its byte offset.
#[derive(Clone, PartialEq, Debug)]
pub struct Node {
    pub at: usize,
    pub value: Value,
}

#[derive(Clone, PartialEq, Debug)]
pub enum Value {
    Null,
    Bool(bool),
    Number(Number),
    Text(String),
    List(Vec<Node>),
    /// The fields in source order. A name may repeat.
    Object(Vec<Field>),
}

/// A named value and the byte offset of its name.
#[derive(Clone, PartialEq, Debug)]
pub struct Field {
    pub at: usize,
    pub name: String,
    pub node: Node,
}

/// How deep values may be nested, labels included.
const DEPTH_MAX: usize = 32;

/// Parses a whole text.
pub(super) fn parse(text: &str) -> Result<Vec<Field>, SyntaxError> {
    let mut lexer = Lexer::new(text);
    let next = lexer.next()?;
    let mut parser = Parser {
        lexer,
        next,
        depth: 0,
    };
    if !parser.lexer.is_json() {
        return parser.fields(&Token::End);
    }
    parser.take()?;
    let fields = parser.fields(&Token::Sign('}'))?;
    match parser.take()? {
        (_, Token::End) => Ok(fields),
        (offset, _) => Err(SyntaxError::at(
            offset,
            "expected nothing after the closing brace",
        )),
    }
}

struct Parser<'t> {
    lexer: Lexer<'t>,
    /// The lookahead token.
    next: (usize, Token),
    depth: usize,
}

impl Parser<'_> {
    fn take(&mut self) -> Result<(usize, Token), SyntaxError> {
        // Do not read past the end.
        if self.next.1 == Token::End {
            return Ok((self.next.0, Token::End));
        }
        let next = self.lexer.next()?;
        Ok(std::mem::replace(&mut self.next, next))
    }

    /// Parses fields up to and including the `end` token.
    fn fields(&mut self, end: &Token) -> Result<Vec<Field>, SyntaxError> {
        let mut fields = Vec::new();
        while self.next.1 != *end {
            fields.push(self.field()?);
            self.consume_comma(end, self.lexer.is_json())?;
        }
        self.take()?;
        Ok(fields)
    }

    /// Consumes a comma. A trailing one is allowed.
    fn consume_comma(&mut self, end: &Token, is_needed: bool) -> Result<(), SyntaxError> {
        if self.next.1 == Token::Sign(',') {
            self.take()?;
        } else if is_needed && self.next.1 != *end {
            return Err(SyntaxError::at(
                self.next.0,
                "expected a comma, or the closing brace or bracket",
            ));
        }
        Ok(())
    }

    fn field(&mut self) -> Result<Field, SyntaxError> {
        let (offset, name) = match self.take()? {
            (offset, Token::Word(name) | Token::Text(name)) => (offset, name),
            (offset, _) => return Err(SyntaxError::at(offset, "expected a name, or the closing brace")),
        };
        let is_json = self.lexer.is_json();
        let node = match &self.next.1 {
            Token::Sign('=') => {
                self.take()?;
                self.value()?
            }
            Token::Sign('{') if !is_json => self.value()?,
            Token::Word(_) | Token::Text(_) if !is_json => self.nested(|parser| {
                let field = parser.field()?;
                Ok(Node {
                    at: field.at,
                    value: Value::Object(vec![field]),
                })
            })?,
            _ if is_json => return Err(SyntaxError::at(self.next.0, "expected a colon")),
            _ => return Err(SyntaxError::at(self.next.0, "expected `=` or `{`")),
        };
        Ok(Field {
            at: offset,
            name,
            node,
        })
    }

    fn value(&mut self) -> Result<Node, SyntaxError> {
        let (offset, token) = self.take()?;
        let value = match token {
            Token::Null => Value::Null,
            Token::Bool(is_true) => Value::Bool(is_true),
            Token::Number(number) => Value::Number(number),
            Token::Text(text) => Value::Text(text),
            Token::Sign('{') => Value::Object(self.nested(|parser| parser.fields(&Token::Sign('}')))?),
            Token::Sign('[') => Value::List(self.nested(Self::list)?),
            Token::Word(_) => {
                return Err(SyntaxError::at(
                    offset,
                    "expected a value; strings need quotation marks (\")",
                ));
            }
            Token::Sign(_) | Token::End => return Err(SyntaxError::at(offset, "expected a value")),
        };
        Ok(Node { at: offset, value })
    }

    fn list(&mut self) -> Result<Vec<Node>, SyntaxError> {
        const END: Token = Token::Sign(']');
        let mut nodes = Vec::new();
        while self.next.1 != END {
            nodes.push(self.value()?);
            self.consume_comma(&END, true)?;
        }
        self.take()?;
        Ok(nodes)
    }

    fn nested<T>(
        &mut self,
        read: impl FnOnce(&mut Self) -> Result<T, SyntaxError>,
    ) -> Result<T, SyntaxError> {
        if self.depth == DEPTH_MAX {
            let reason = format!("this is nested more than {DEPTH_MAX} levels deep");
            return Err(SyntaxError::at(self.next.0, reason));
        }
        self.depth += 1;
        let read = read(self);
        self.depth -= 1;
        read
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Map, Value as Json, json};

    /// Converts a tree to JSON, without offsets. The last of repeated names wins.
    fn to_json(value: &Value) -> Json {
        match value {
            Value::Null => Json::Null,
            Value::Bool(is_true) => json!(is_true),
            Value::Number(Number::Whole(number)) => json!(number),
            Value::Number(Number::Real(number)) => json!(number),
            Value::Text(text) => json!(text),
            Value::List(nodes) => nodes.iter().map(|node| to_json(&node.value)).collect(),
            Value::Object(fields) => object(fields),
        }
    }

    fn object(fields: &[Field]) -> Json {
        let fields = fields
            .iter()
            .map(|field| (field.name.clone(), to_json(&field.node.value)));
        Json::Object(fields.collect::<Map<_, _>>())
    }

    fn read(text: &str) -> Result<Json, String> {
        let fields = parse(text).map_err(|fault| format!("{} {}", fault.offset, fault.reason))?;
        Ok(object(&fields))
    }

    #[test]
    fn labels_are_levels() {
        for (text, tree) in [
            ("", json!({})),
            ("a = 1, b = true c = \"x\"", json!({"a": 1, "b": true, "c": "x"})),
            ("path \"a\" { b = [] }", json!({"path": {"a": {"b": []}}})),
            (
                "path a { \"b\" { c = [1, [2], {d = 3},] }, }",
                json!({"path": {"a": {"b": {"c": [1, [2], {"d": 3}]}}}}),
            ),
            ("a = <<X\nb\nX\nc = 1", json!({"a": "b\n", "c": 1})),
        ] {
            assert_eq!(read(text), Ok(tree), "{text}");
        }
    }

    #[test]
    fn errors_say_what_was_expected() {
        for (text, supplied) in [
            ("a", "1 expected `=`"),
            ("a =", "3 expected a value"),
            ("a = b", "4 expected a value; strings"),
            ("a = [1 2]", "7 expected a comma"),
            ("a = [,]", "5 expected a value"),
            ("a = {", "5 expected a name"),
            ("= 1", "0 expected a name"),
            ("true = 1", "0 expected a name"),
        ] {
            let error = read(text).unwrap_err();
            assert!(error.starts_with(supplied), "{text}: {error}");
        }
    }

    #[test]
    fn json_is_parsed_like_other_parsers_do() {
        for text in [
            "{}",
            r#" {"a": {"b": [1, -2.5, "c", null, true, {}]}, "a\n": "é\u00e9"} "#,
            r#"{"a" {"b": 1}}"#,
            r#"{"a": 1 "b": 2}"#,
            r#"{"a": [1 2]}"#,
            r#"{"a": 1"#,
            r#"{"a": 1}}"#,
            r#"{a: 1}"#,
            r#"{"a" = 1}"#,
        ] {
            assert_eq!(read(text).ok(), serde_json::from_str(text).ok(), "{text}");
        }
        // OpenBao accepts trailing commas in JSON.
        assert_eq!(read(r#"{"a": [1,],}"#), Ok(json!({"a": [1]})));
    }
}
