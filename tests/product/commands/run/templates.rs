//! `conclave run --template` and `conclave export --template`.

use super::{
    assert_fails, cluster_with, printed, rotate, run_script,
    supervisor::{IDLE, Supervisor, WATCH},
};
use conclave_testkit::{TestCluster, programs::has_python_module};
use serde_json::{Value, json};
use std::{
    fs::{self, File},
    os::{fd::AsRawFd, unix::fs::PermissionsExt},
    path::Path,
    process::Command,
};

const PASSWORDS: [&str; 8] = [
    r#"it's "quoted" \ $HOME `id` $(id) !x"#,
    "p@ss:w/rd?#&=+% 1",
    "two\nlines\r\n\ttab\n",
    "- yes: {a, [b]} # *c",
    "é😀\u{1}\u{8}\u{c}\u{1b}\u{7f}\u{85} \u{a0}\u{2028} \u{feff}\u{ffff}",
    "{{ .P0 }} %s",
    " 0123 ",
    "",
];

/// Prints the passwords as each file gives them, in JSON.
const READER: &str = r#"
import base64, json, os, subprocess, sys, urllib.parse
text = lambda name: open(os.environ[name], encoding="utf-8", newline="").read()
urls = [urllib.parse.urlsplit(line) for line in text("URL").split()]
shell = subprocess.check_output(["bash", "-c", r'. "$SH"; printf "%s\0" "${all[@]}"'])
results = [
    json.loads(text("JSON"))[:-1],
    [urllib.parse.unquote(url.password) for url in urls],
    [urllib.parse.parse_qs(url.query, keep_blank_values=True)["p"][0] for url in urls],
    shell.decode().split("\0")[:-1],
    [base64.b64decode(line).decode()[2:] for line in text("BASE64").split()],
]
if sys.argv[1] == "true":
    import yaml
    results.append(list(yaml.safe_load(text("YAML")).values()))
print(json.dumps(results))
"#;

fn write(cluster: &TestCluster, name: &str, text: &str) {
    fs::write(cluster.path().join(name), text).expect("a file");
}

fn conclave(cluster: &TestCluster, arguments: &str) -> Command {
    let mut command = cluster.command();
    command.current_dir(cluster.path()).args(arguments.split(' '));
    command
}

#[tokio::test]
async fn other_parsers_read_awkward_passwords_back() {
    let cluster = cluster_with(&[]).await;
    for (index, password) in PASSWORDS.iter().enumerate() {
        rotate(&cluster, &format!("app/P{index}"), password).await;
    }
    let mut options = "--prefix app/".to_owned();
    for (name, start, line, end) in [
        ("JSON", "[", "{{ .P | json }},", "0]"),
        ("YAML", "", "P: {{ yaml .P }}", ""),
        ("URL", "", "db://u:{{ .P | url }}@host/?p={{ .P | url }}", ""),
        ("SH", "all=(", "{{ .P | shell }}", ")"),
        ("BASE64", "", r#"{{ printf "%s:%s" "u" .P | base64 }}"#, ""),
    ] {
        let lines = (0..PASSWORDS.len()).map(|index| line.replace('P', &format!("P{index}")) + "\n");
        write(
            &cluster,
            name,
            &format!("{start}{}{end}", String::from_iter(lines)),
        );
        options += &format!(" --template {name}={name}");
    }
    write(&cluster, "reader.py", READER);
    let has_pyyaml = has_python_module("yaml");
    let script = format!("python3 reader.py {has_pyyaml}");
    let results: Value =
        serde_json::from_str(&printed(&mut run_script(&cluster, &options, &script))).expect("JSON");
    assert_eq!(results, json!(vec![PASSWORDS; 5 + usize::from(has_pyyaml)]));

    // The importer has a YAML parser on every host.
    printed(&mut conclave(
        &cluster,
        "export --prefix app/ --template YAML --output app.yaml",
    ));
    let metadata = fs::metadata(cluster.path().join("app.yaml")).expect("a file");
    assert_eq!(metadata.permissions().mode() & 0o777, 0o600);
    printed(&mut conclave(&cluster, "import yaml app.yaml --prefix copy/"));
    for (index, password) in PASSWORDS.iter().enumerate() {
        assert_eq!(
            printed(&mut conclave(&cluster, &format!("get copy/P{index}"))),
            *password
        );
    }
}

#[tokio::test]
async fn a_template_sees_the_selected_variables_and_the_paths_of_files() {
    let cluster = cluster_with(&[("app/A", "one\ntwo\n"), ("app/PORT", "2"), ("other/key", "k")]).await;
    cluster
        .client()
        .put("app/BINARY", b"\xff\xfe")
        .await
        .expect("a put");
    let template = r#"{{ range $name, $_ := . }}{{ $name }} {{ end }}
{{ .A | trim | indent 2 }}
{{ if eq .PORT "2" }}{{ print .PORT "/" (base64 .BINARY) }}{{ end }} {{ or (index . "HOME") "unset" }}
"#;
    write(&cluster, "a.tmpl", template);
    let rest = "\n  one\n  two\n2///4= unset\n";
    let exported = printed(&mut conclave(&cluster, "export --prefix app/ --template a.tmpl"));
    assert_eq!(exported, format!("A BINARY PORT {rest}"));

    write(&cluster, "path.tmpl", "{{ .KEY }}");
    let options = "--prefix app/ --file KEY=other/key --template CONFIG=a.tmpl --template WHERE=path.tmpl";
    let script = r#"cat "$CONFIG" "$(cat "$WHERE")"; echo " $PORT"; stat -c %a "$CONFIG" "${CONFIG%/*}"; echo "$CONFIG""#;
    let output = printed(
        run_script(&cluster, options, script)
            .env("PORT", "1")
            .env("HOME", "/"),
    );
    let expected = format!("A BINARY CONFIG KEY PORT WHERE {rest}k 1\n400\n700\n");
    let path = output.strip_prefix(&expected).expect(&output).trim_end();
    assert!(path.starts_with('/') && !Path::new(path).exists(), "{path}");
}

#[tokio::test]
async fn an_error_names_the_line_and_never_a_value() {
    let cluster = cluster_with(&[("app/A", "hunter2"), ("other/B", "b")]).await;
    cluster
        .client()
        .put("app/BINARY", b"hunter2\xff")
        .await
        .expect("a put");
    let doubling = |count: u32| {
        format!("{{{{ $a := .A }}}}{{{{ range {count} }}}}{{{{ $a = print $a $a }}}}{{{{ end }}}}")
    };
    write(&cluster, "out", "old");
    for (line, cause) in [
        ("{{ .B }}", "no selected secret sets the variable B"),
        ("{{ if false }}{{ else if .B }}{{ end }}", "sets the variable B"),
        (r#"{{ index . "B" }}"#, "no selected secret sets"),
        (r#"{{ index . "B" | json }}"#, "json: no selected secret sets"),
        ("{{ . }}", "expected one variable"),
        ("{{ .BINARY }}", "not UTF-8"),
        ("{{ .A | }}", ""),
        ("{{ range .A }}{{ end }}", "wrong type"),
        ("{{ index .A .A }}", "wrong type"),
        ("{{ indent .A .A }}", "indent: expected a width"),
        (r#"{{ printf "%d" .A }}"#, "only %s"),
        (
            r#"{{ with secret "other/B" }}{{ end }}"#,
            "Vault Agent's templates",
        ),
        (r#"{{ if false }}{{ env "HOME" }}{{ end }}"#, "no function `env`"),
        (r#"{{ template "a" }}"#, "not supported"),
        ("{{ range 1000 }}{{ range 1000 }}{{ end }}{{ end }}", "iterations"),
        (&doubling(64), "print: the result has more than"),
        (&(doubling(19) + "{{ $a }}{{ $a }}"), "the output has more than"),
        (
            &(doubling(19) + "{{ range 99 }}{{ $b := print $a }}{{ end }}"),
            "all functions",
        ),
    ] {
        write(&cluster, "bad.tmpl", &format!("{{{{ .A }}}}\n\n{line}"));
        let mut export = conclave(&cluster, "export --prefix app/ --template bad.tmpl --output out");
        let error = assert_fails(&mut export, 5, "bad.tmpl, line 3: ");
        assert!(
            error.contains(cause) && !error.contains("hunter2"),
            "{line}: {error}"
        );
    }
    assert_eq!(
        fs::read_to_string(cluster.path().join("out")).expect("a file"),
        "old"
    );

    write(&cluster, "a.tmpl", "{{ .B }}");
    for (options, code, cause) in [
        ("--template C=a.tmpl", 5, "a.tmpl, line 1"),
        ("--template C=missing.tmpl", 5, "missing.tmpl"),
        ("--template a.tmpl", 2, "NAME=FILE"),
        ("--template C=a.tmpl --env C=app/A", 2, "sets C"),
        ("--template A=a.tmpl", 5, "--exclude A"),
        ("--template C=a.tmpl --named-files=/proc", 2, "tmpfs"),
    ] {
        let options = format!("--prefix app/ {options}");
        assert_fails(&mut run_script(&cluster, &options, "echo started"), code, cause);
    }
    for option in ["--json", "--format=json", "--output=./a.tmpl"] {
        let arguments = format!("export --prefix app/ --template a.tmpl {option}");
        assert_fails(&mut conclave(&cluster, &arguments), 2, "template");
    }
}

#[tokio::test]
async fn a_watch_replaces_all_files_together_or_none() {
    let cluster = cluster_with(&[("app/A", "one")]).await;
    write(&cluster, "first.tmpl", "{{ .A }}");
    write(
        &cluster,
        "second.tmpl",
        "{{ .A }}\n{{- if eq .A \"bad\" }}{{ .MISSING }}{{ end }}",
    );
    let files = "--template FIRST=first.tmpl --template SECOND=second.tmpl";
    let script = format!(
        r#"trap 'echo "reloaded $(cat "$FIRST" "$SECOND")."' HUP; echo "started in ${{FIRST%/*}}"; {IDLE}"#
    );
    let options = format!("--prefix app/ {files} {WATCH} --signal HUP");
    let supervisor = Supervisor::start(&cluster, run_script(&cluster, &options, &script));
    let directory = supervisor.wait_for("started in ").await;
    let contents = |directory: &str| {
        ["FIRST", "SECOND"].map(|name| fs::read_to_string(format!("{directory}/{name}")).expect("a file"))
    };

    // A reader that has opened the directory keeps one set, so the files were not replaced one by one.
    let old_directory = File::open(&directory).expect("the directory");
    rotate(&cluster, "app/A", "two").await;
    supervisor.wait_for("reloaded twotwo.").await;
    assert_eq!(
        contents(&format!("/proc/self/fd/{}", old_directory.as_raw_fd())),
        ["one", "one"]
    );

    rotate(&cluster, "app/A", "bad").await;
    supervisor
        .wait_for("its current values: invalid: second.tmpl, line 2")
        .await;
    assert_eq!(contents(&directory), ["two", "two"]);
    rotate(&cluster, "app/A", "three").await;
    supervisor.wait_for("reloaded threethree.").await;
    let output = supervisor.output();
    assert_eq!(
        (output.matches("sending SIGHUP").count(), supervisor.starts()),
        (2, 1),
        "{output}"
    );
    assert!(!output.contains("old variables"), "{output}");
    assert!(output.contains("conclave: FIRST, SECOND changed;"), "{output}");
}
