use super::*;

const FIELDS: &[&str] = &["DisplayName", "RoleName"];
const POSTGRES: &str = r#"{{ printf "v-%s-%s-%s-%s" (.DisplayName | truncate 8) (.RoleName | truncate 8) (random 20) (unix_time) | truncate 63 }}"#;

fn render(source: &str) -> Result<String, TemplateError> {
    NameTemplate::parse(source, FIELDS)?
        .render(&[("DisplayName", "token-zoë"), ("RoleName", "checkout-service")])
}

#[test]
fn the_default_of_postgres_gives_a_new_name_each_time() {
    let name = render(POSTGRES).unwrap();
    let rest = name.strip_prefix("v-token-zo-checkout-").unwrap();
    let (random, time) = rest.split_once('-').unwrap();
    assert!(random.len() == 20 && random.bytes().all(|byte| byte.is_ascii_alphanumeric()));
    assert!(time.parse::<u64>().unwrap() > 1_700_000_000);
    assert_ne!(name, render(POSTGRES).unwrap());
}

#[test]
fn functions_work_as_in_vault() {
    for (source, expected) in [
        (
            "{{.RoleName | uppercase | replace \"-\" \"_\"}}",
            "CHECKOUT_SERVICE",
        ),
        ("a {{- \"B\" | lowercase -}} c", "abc"),
        ("{{\"abc\" | sha256 | truncate 8}}", "ba7816bf"),
        ("{{\"0abcdefghi\" | truncate_sha256 10}}", "0abcdefghi"),
        ("{{\"abc\" | base64}}", "YWJj"),
        ("{{.DisplayName | truncate 9}}", "token-zo"),
        (
            "{{if eq .RoleName \"x\"}}a{{else}}{{printf \"%03d%%\" 7}}{{end}}",
            "007%",
        ),
        ("{{uuid | len}} {{unix_time_millis | len}}", "36 13"),
    ] {
        assert_eq!(render(source).unwrap(), expected, "{source}");
    }
    let hash = render("{{\"ckout-service\" | sha256 | truncate 8}}").unwrap();
    assert_eq!(
        render("{{.RoleName | truncate_sha256 11}}").unwrap(),
        format!("che{hash}")
    );
}

#[test]
fn invalid_and_unbounded_templates_are_rejected() {
    let doubling = format!("{{{{$a := \"x\"}}}}{}", "{{$a = print $a $a}}".repeat(100));
    for (source, expected) in [
        ("{{if false}}{{.Role}}{{end}}", "unknown field .Role"),
        ("{{if false}}{{env \"HOME\"}}{{end}}", "\"env\" is not defined"),
        ("{{range 5}}x{{end}}", "`range` is not supported"),
        ("{{define \"a\"}}x{{end}}", "not supported"),
        ("{{template \"a\"}}", "not supported"),
        ("{{random 100000000}}", "from 1 to 4096"),
        ("{{truncate 5}}", "1 arguments instead of 2"),
        ("{{printf \"%60000s\" \"\"}}", "three digits"),
        ("{{printf \"%*s\" 60000 \"\"}}", "`*`"),
        ("{{random 4096}}x", "longer than 4096 bytes"),
        (&doubling, "longer than 4096 bytes"),
        (&"x".repeat(4097), "longer than 4096 bytes"),
        ("{{.RoleName", "template"),
    ] {
        let error = render(source).unwrap_err().to_string();
        assert!(error.contains(expected), "{source}: {error}");
    }
}

#[test]
fn the_prefix_ends_at_the_first_variable_part() {
    let prefix = |source, fixed| {
        NameTemplate::parse(source, FIELDS)
            .unwrap()
            .prefix(fixed)
            .unwrap()
    };
    assert_eq!(prefix(POSTGRES, &[]), "v-");
    assert_eq!(
        prefix("app_{{.RoleName}}_{{unix_time}}", &[("RoleName", "a")]),
        "app_a_"
    );
    assert_eq!(prefix("u{{.DisplayName | sha256}}", &[]), "u");
    assert_eq!(prefix("{{uuid}}", &[]), "");
}

#[test]
fn time_layouts_follow_go() {
    let time = "2027-03-04T17:08:09.120Z".parse().unwrap();
    for (layout, expected) in [
        ("2006-01-02T15:04:05Z07:00", "2027-03-04T17:08:09Z"),
        ("20060102150405.000", "20270304170809.120"),
        (
            "Mon Jan _2 3:4:5.999 PM MST -0700",
            "Thu Mar  4 5:8:9.12 PM UTC +0000",
        ),
        ("Month 002 06.01 %", "Month 063 27.03 %"),
    ] {
        assert_eq!(go_time::format(time, layout), expected);
    }
}
