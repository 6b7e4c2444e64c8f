//! The byte strings by which a value can appear in a program's output.

use base64::{
    Engine,
    engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD},
};
use serde_json::Value;
use zeroize::Zeroizing;

/// Shorter values, such as `test` or `3`, occur in any log.
pub(super) const VALUE_BYTES_MIN: usize = 8;
/// The line lengths of `openssl base64` and `base64`.
const BASE64_COLUMNS: [usize; 2] = [64, 76];

pub(super) type Form = Zeroizing<Vec<u8>>;

/// The distinct forms of a value, of its fields, and of their lines. `None` if they have more than `bytes_max` bytes.
pub(super) fn forms_of(value: &[u8], bytes_max: usize) -> Option<Vec<Form>> {
    let mut texts = vec![Zeroizing::new(value.to_vec())];
    if let Ok(json) = serde_json::from_slice(value) {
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
    // RFC 3986, Python's `quote`, JavaScript's `encodeURIComponent`, and HTML forms.
    for (kept_bytes, space) in [("", "%20"), ("/", "%20"), ("!'()*", "%20"), ("", "+")] {
        forms.push(url_encoded(bytes, kept_bytes, space));
    }
    if let Ok(text) = str::from_utf8(bytes) {
        // Between single quotes, as `bash -x` prints it.
        forms.push(text.replace('\'', r"'\''").into_bytes().into());
        // Most encoders, Python's, and Go's.
        forms.push(json_escaped(text, |_| false));
        forms.push(json_escaped(text, |character| character > '~'));
        forms.push(json_escaped(text, |character| {
            "<>&\u{2028}\u{2029}".contains(character)
        }));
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
        if byte.is_ascii_alphanumeric() || b"-._~".contains(&byte) || kept_bytes.as_bytes().contains(&byte) {
            form.push(byte);
        } else if byte == b' ' {
            form.extend(space.bytes());
        } else {
            form.extend(format!("%{byte:02X}").bytes());
        }
    }
    form
}

/// The content of a JSON string, in which the characters of `is_escaped` are escaped although they need not be.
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
