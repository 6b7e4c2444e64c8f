//! The byte strings by which a value can appear in a program's output.

use base64::{
    Engine,
    engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD},
};
use percent_encoding::percent_encode_byte;
use serde_json::Value;
use zeroize::Zeroizing;

/// Shorter values, such as `test` or `3`, occur in any log.
pub(super) const VALUE_BYTES_MIN: usize = 8;
/// The line lengths of `openssl base64` and `base64`.
const BASE64_COLUMNS: [usize; 2] = [64, 76];
/// The punctuation that a percent-encoder keeps besides `-._`, and its space.
const URL_STYLES: [(&str, &str); 8] = [
    ("~", "%20"),       // RFC 3986
    ("~/", "%20"),      // Python's `quote`
    ("~!'()*", "%20"),  // JavaScript's `encodeURIComponent`
    ("~$&+,;=", "%20"), // Go's `UserPassword`
    ("~$&+:=@", "%20"), // Go's `PathEscape`
    ("~", "+"),         // Queries in Python and Go
    ("*", "+"),         // Queries in JavaScript and Java
    ("", "+"),          // Queries in PHP
];
/// What bash escapes between double quotes, as in `export -p`, and in `printf %q`.
const SHELL_ESCAPED_BYTES: [&str; 2] = ["$`\"\\", "$`\"\\ !,^'{}[]()<>|&;*?"];
/// What JSON encoders escape although they need not: most of them, Python's, Go's, and that of templates.
const JSON_STYLES: [fn(char) -> bool; 4] = [
    |_| false,
    |character| character > '~',
    |character| "<>&\u{2028}\u{2029}".contains(character),
    |character| character.is_control() || "\u{2028}\u{2029}\u{feff}\u{fffe}\u{ffff}".contains(character),
];

pub(super) type Form = Zeroizing<Vec<u8>>;

/// The distinct forms of a value, of its fields, and of their lines. `None` if they have more than `bytes_max` bytes.
pub(super) fn forms_of(value: &[u8], bytes_max: usize) -> Option<Vec<Form>> {
    let mut texts = vec![Zeroizing::new(value.to_vec())];
    if let Ok(json) = serde_json::from_slice(value.strip_prefix("\u{feff}".as_bytes()).unwrap_or(value)) {
        add_fields(json, &mut texts);
    }
    let (mut forms, mut total_bytes) = (Vec::new(), 0);
    for text in &texts {
        let trimmed_text = text.trim_ascii();
        let lines = trimmed_text.split(|byte| *byte == b'\n');
        let lines = lines.filter(|line| line.len() < trimmed_text.len());
        for (part, is_line) in lines.map(|line| (line, true)).chain([(&text[..], false)]) {
            if is_too_short(part) {
                continue;
            }
            let mut part_forms = encodings(part.trim_ascii());
            if !is_line {
                part_forms.extend(BASE64_COLUMNS.map(|columns| wrapped_base64(part, columns)));
            }
            part_forms.sort_unstable_by(|left, right| left[..].cmp(&right[..]));
            part_forms.dedup();
            total_bytes += part_forms.iter().map(|form| form.len()).sum::<usize>();
            if total_bytes > bytes_max {
                return None;
            }
            forms.append(&mut part_forms);
        }
    }
    Some(forms)
}

pub(super) fn is_too_short(value: &[u8]) -> bool {
    value.trim_ascii().len() < VALUE_BYTES_MIN
}

/// Adds the strings and numbers at any depth.
fn add_fields(json: Value, texts: &mut Vec<Form>) {
    match json {
        Value::String(text) => texts.push(text.into_bytes().into()),
        Value::Number(number) => texts.push(number.to_string().into_bytes().into()),
        Value::Array(items) => items.into_iter().for_each(|item| add_fields(item, texts)),
        Value::Object(fields) => fields.into_values().for_each(|field| add_fields(field, texts)),
        Value::Null | Value::Bool(_) => {}
    }
}

fn encodings(bytes: &[u8]) -> Vec<Form> {
    let mut forms = vec![Zeroizing::new(bytes.to_vec())];
    for offset in 0..3 {
        forms.extend([STANDARD_NO_PAD, URL_SAFE_NO_PAD].map(|engine| base64_at(&engine, bytes, offset)));
    }
    forms.extend(URL_STYLES.map(|(kept_bytes, space)| url_encoded(bytes, kept_bytes, space)));
    forms.extend(SHELL_ESCAPED_BYTES.map(|escaped_bytes| backslash_escaped(bytes, escaped_bytes)));
    forms.extend([false, true].map(|is_ascii_only| dollar_quoted(bytes, is_ascii_only)));
    if let Ok(text) = str::from_utf8(bytes) {
        // Between single quotes: bash's way, and that of dash and Python. dash opens no quotes at the end.
        for quote in [r"'\''", r#"'"'"'"#] {
            let quoted_text = Zeroizing::new(text.replace('\'', quote));
            let content = quoted_text.strip_suffix('\'').unwrap_or(&quoted_text);
            forms.push(content.as_bytes().to_vec().into());
        }
        forms.extend(JSON_STYLES.map(|is_escaped| json_escaped(text, is_escaped)));
    }
    forms
}

/// The characters that depend only on `bytes`, if `offset` other bytes precede them and any follow.
fn base64_at(engine: &impl Engine, bytes: &[u8], offset: usize) -> Form {
    let shifted_bytes = Zeroizing::new([&[0; 2][..offset], bytes].concat());
    let text = Zeroizing::new(engine.encode(&shifted_bytes[..]));
    let (start, end) = ((offset * 8).div_ceil(6), shifted_bytes.len() * 8 / 6);
    text.as_bytes()[start..end].to_vec().into()
}

fn wrapped_base64(bytes: &[u8], columns: usize) -> Form {
    let text = base64_at(&STANDARD_NO_PAD, bytes, 0);
    text.chunks(columns).collect::<Vec<_>>().join(&b'\n').into()
}

fn url_encoded(bytes: &[u8], kept_bytes: &str, space: &str) -> Form {
    let mut form = Zeroizing::new(Vec::with_capacity(bytes.len() * 3));
    for &byte in bytes {
        if byte.is_ascii_alphanumeric() || b"-._".contains(&byte) || kept_bytes.as_bytes().contains(&byte) {
            form.push(byte);
        } else if byte == b' ' {
            form.extend(space.bytes());
        } else {
            form.extend(percent_encode_byte(byte).bytes());
        }
    }
    form
}

fn backslash_escaped(bytes: &[u8], escaped_bytes: &str) -> Form {
    let mut form = Zeroizing::new(Vec::with_capacity(bytes.len() * 2));
    for &byte in bytes {
        if escaped_bytes.as_bytes().contains(&byte) {
            form.push(b'\\');
        }
        form.push(byte);
    }
    form
}

/// The content of bash's `$'…'`. Without a UTF-8 locale, it has only ASCII.
fn dollar_quoted(bytes: &[u8], is_ascii_only: bool) -> Form {
    let mut form = Zeroizing::new(Vec::with_capacity(bytes.len() * 4));
    let octal = |byte: &u8| {
        [
            b'\\',
            b'0' + (byte >> 6),
            b'0' + (byte >> 3 & 7),
            b'0' + (byte & 7),
        ]
    };
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            let mut buffer = [0; 4];
            let encoded = character.encode_utf8(&mut buffer).as_bytes();
            let is_unprintable = character.is_control() || "\u{2028}\u{2029}".contains(character);
            match character {
                '\\' | '\'' | '\t' | '\n' | '\r' => form.extend(encoded.escape_ascii()),
                _ if is_unprintable || (is_ascii_only && !character.is_ascii()) => {
                    form.extend(encoded.iter().flat_map(octal));
                }
                _ => form.extend_from_slice(encoded),
            }
        }
        form.extend(chunk.invalid().iter().flat_map(octal));
    }
    form
}

/// The content of a JSON string.
fn json_escaped(text: &str, is_escaped: fn(char) -> bool) -> Form {
    let json = Zeroizing::new(serde_json::to_string(text).expect("a string is valid JSON"));
    let mut form = Zeroizing::new(Vec::with_capacity(json.len()));
    for character in json[1..json.len() - 1].chars() {
        if is_escaped(character) {
            for unit in character.encode_utf16(&mut [0; 2]) {
                form.extend(format!("\\u{unit:04x}").bytes());
            }
        } else {
            form.extend(character.encode_utf8(&mut [0; 4]).bytes());
        }
    }
    form
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::*};

    fn has_form(value: &str, text: &str) -> bool {
        let forms = forms_of(value.as_bytes(), usize::MAX).unwrap();
        forms.iter().any(|form| form[..] == *text.as_bytes())
    }

    #[test]
    fn a_value_has_the_forms_of_common_encoders() {
        for form in [
            "it's \"<é/😀>",
            r#"it'\''s "<é/😀>"#,
            r#"it's \"<é/😀>"#,
            r#"it's \"<\u00e9/\ud83d\ude00>"#,
            r#"it's \"\u003cé/😀\u003e"#,
            "it%27s%20%22%3C%C3%A9%2F%F0%9F%98%80%3E",
            "it%27s%20%22%3C%C3%A9/%F0%9F%98%80%3E",
            "it's%20%22%3C%C3%A9%2F%F0%9F%98%80%3E",
            "it%27s+%22%3C%C3%A9%2F%F0%9F%98%80%3E",
        ] {
            assert!(has_form("it's \"<é/😀>\n", form), "{form}");
        }
    }

    #[test]
    fn encoders_differ_in_what_they_escape() {
        for (value, form) in [
            ("ab+cd/ef&gh=i:k", "ab+cd%2Fef&gh=i%3Ak"),
            ("ab+cd/ef&gh=i:k", "ab+cd%2Fef&gh=i:k"),
            ("Xk9!mP2(v*L~8w", "Xk9%21mP2%28v*L%7E8w"),
            ("abc\u{2028}déf<ghijk", r"abc\u2028déf<ghijk"),
            ("\u{feff}{\"a\": \"after a BOM\"}", "after a BOM"),
        ] {
            assert!(has_form(value, form), "{form}");
        }
    }

    #[test]
    fn fields_and_lines_of_eight_bytes_are_forms() {
        let value =
            r#"{"a": [{"key": "line one\r\n  line two\nshort"}], "pin": 12345678, "user": "1234567"}"#;
        for text in [value, "line one", "line two", "12345678"] {
            assert!(has_form(value, text), "{text}");
        }
        assert!(!has_form(value, "short") && !has_form(value, "1234567"));
        assert!(forms_of(b" 1234567\n", 0).unwrap().is_empty());
        assert!(forms_of(b"12345678", 8).is_none());
    }

    proptest! {
        #[test]
        fn base64_is_found_between_any_bytes(
            before in vec(any::<u8>(), 0..6),
            value in vec(33_u8.., 8..20),
            after in vec(any::<u8>(), 0..3),
        ) {
            let forms = forms_of(&value, usize::MAX).unwrap();
            for engine in [STANDARD_NO_PAD, URL_SAFE_NO_PAD] {
                let text = engine.encode([&before[..], &value[..], &after[..]].concat());
                let inner = &text.as_bytes()[(before.len() * 8).div_ceil(6)..(before.len() + value.len()) * 8 / 6];
                prop_assert!(forms.iter().any(|form| form[..] == *inner));
            }
        }
    }
}
