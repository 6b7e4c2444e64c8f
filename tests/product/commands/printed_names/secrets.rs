//! The printed names of secrets, and what happens to Vault's full paths.

use conclave_testkit::{TestCluster, vault::Vault};
use serde_json::json;
use std::{
    collections::BTreeSet,
    fs::{self, File},
};

/// Runs commands as the administrator, or with a token.
struct Shell<'a> {
    cluster: &'a TestCluster,
    token: Option<&'a str>,
}

impl Shell<'_> {
    /// Splits `line` at spaces, and replaces `{}` with `name`. Returns standard output and standard error.
    #[track_caller]
    fn run(&self, line: &str, name: &str, input: &str, code: i32) -> (String, String) {
        let file = self.cluster.path().join("input");
        fs::write(&file, input).unwrap();
        let mut command = self.cluster.command();
        command.current_dir(self.cluster.path());
        command.envs(self.token.map(|token| ("CONCLAVE_TOKEN", token)));
        command.args(line.split(' ').map(|word| word.replace("{}", name)));
        let output = command.stdin(File::open(file).unwrap()).output().unwrap();
        let [stdout, stderr] = [output.stdout, output.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
        assert_eq!(
            output.status.code(),
            Some(code),
            "{line} with {name}: {stdout}{stderr}"
        );
        (stdout, stderr)
    }

    #[track_caller]
    fn output(&self, line: &str, name: &str) -> String {
        self.run(line, name, "", 0).0
    }

    /// The distinct cells of a table's column.
    #[track_caller]
    fn column(&self, line: &str, name: &str, heading: &str) -> Vec<String> {
        let table = self.output(line, name);
        let mut rows = table
            .lines()
            .map(|row| row.split("  ").map(str::trim).filter(|cell| !cell.is_empty()));
        let position = rows.next().unwrap().position(|cell| cell == heading).unwrap();
        let cells: BTreeSet<_> = rows
            .map(|mut row| row.nth(position).unwrap().to_owned())
            .collect();
        cells.into_iter().collect()
    }
}

async fn start() -> (TestCluster, Vault) {
    let cluster = TestCluster::builder().nodes(1).start().await;
    let vault = Vault::root(&cluster);
    vault.post("sys/namespaces/eu", json!({})).await.expect(200);
    for path in ["sys/mounts/team/kv", "eu/sys/mounts/apps"] {
        vault.post(path, json!({"type": "kv-v2"})).await.expect(204);
    }
    (cluster, vault)
}

#[tokio::test]
async fn every_command_takes_a_printed_name() {
    let (cluster, _) = start().await;
    let shell = Shell {
        cluster: &cluster,
        token: None,
    };
    for (options, name, printed, full_path) in [
        (
            "--literal",
            "team/kv/password",
            "team/kv/password",
            "secret/team/kv/password",
        ),
        (
            "--literal",
            "https://a.example",
            "secret//https://a.example",
            "secret/https://a.example",
        ),
        (
            "--mount team/kv",
            "it's ä#1",
            "team/kv//it's ä#1",
            "team/kv/it's ä#1",
        ),
        (
            "--namespace eu --mount apps",
            "secret/db",
            "eu/apps//secret/db",
            "eu/apps/secret/db",
        ),
    ] {
        let read = || shell.output(&format!("get {options} {{}}"), name);
        shell.run(&format!("put {options} {{}}"), name, "one", 0);
        assert_eq!(shell.output("get {}", printed), "one");
        for line in [
            "audit list --action get --secret {}",
            "audit list --action get --all-mounts --secret {}*",
            "report consumers {}",
            "report access {}",
        ] {
            for text in [printed, full_path] {
                assert_eq!(
                    shell.column(line, text, "SECRET"),
                    [printed],
                    "{line} with {text}"
                );
            }
        }
        let (_, notices) = shell.run("report consumers {}", printed, "", 0);
        assert!(!notices.contains("no secret exists"), "{notices}");
        assert_eq!(shell.column("list {}", printed, "NAME"), [printed]);
        assert_eq!(shell.output("run --env A={}# -- printenv A", printed), "one\n");
        shell.run("put {}", printed, "two", 0);
        shell.output("secret activate {} 2", printed);
        assert_eq!(read(), "two");
        shell.run("secret create-version {} 5", printed, "five", 0);
        for line in [
            "secret rollback {}",
            "secret update {} --set owner=web",
            "secret show {} --long",
            "secret soft-delete {}",
            "secret restore {}",
            "secret destroy-version {} 1 --yes",
            "secret destroy-version {} 9 --yes --if-exists",
            "share --secret {}",
            "audit export --secret {} -o bundle",
        ] {
            shell.output(line, printed);
        }
        assert_eq!(read(), "two");
        shell.output("secret destroy {} --yes", printed);
        shell.run("secret destroy {} --yes", printed, "", 3);
        shell.run(&format!("get {options} {{}}"), name, "", 3);
    }
    assert_eq!(shell.output("list", ""), "");
    shell.output("secret destroy {} --yes --if-exists", "team/kv//gone");
    shell.run("secret destroy {} --yes --if-exists", "nowhere//gone", "", 3);

    shell.run("import env - --prefix {}", "eu/apps//web", "A=1", 0);
    shell.run("import env - --prefix {}", "eu", "B=2", 0);
    let variables = shell.output("export --format json --prefix eu --prefix {}", "eu/apps//web");
    assert_eq!(
        serde_json::from_str::<serde_json::Value>(&variables).unwrap(),
        json!({"A": "1", "B": "2"})
    );
}

#[tokio::test]
async fn a_literal_name_that_hides_a_mount_is_reported() {
    let (cluster, _) = start().await;
    let shell = Shell {
        cluster: &cluster,
        token: None,
    };
    let check = |options: &str, has_warning: bool, value: &str| {
        for (line, expected) in [
            ("run OPTIONS --env A={}db -- printenv A", value),
            ("run OPTIONS --prefix {} -- printenv db", value),
            ("export OPTIONS --prefix {}", value),
            ("import env - OPTIONS --prefix {} --dry-run", "team/kv//NEW"),
            ("share OPTIONS --secret {}db", "://"),
        ] {
            let line = line.replace("OPTIONS ", options);
            let (output, notice) = shell.run(&line, "team/kv//", "NEW=1", 0);
            assert!(output.contains(expected), "{line}: {output}");
            assert_eq!(
                notice.contains("`--mount team/kv`"),
                has_warning,
                "{line}: {notice}"
            );
        }
    };
    shell.run("put {}", "team/kv//db", "mounted", 0);
    check("", false, "mounted");
    shell.run("put {} --literal", "team/kv//db", "literal", 0);
    check("", true, "literal");
    check("--literal ", false, "literal");
    check("--mount team/kv ", false, "mounted");
}

#[tokio::test]
async fn a_full_path_is_never_guessed() {
    let (cluster, vault) = start().await;
    let shell = Shell {
        cluster: &cluster,
        token: None,
    };
    shell.run("put {}", "prod/DB", "leaked", 0);
    for (line, code) in [
        ("get {}/DB", 3),
        ("put {}/DB --mount secret", 5),
        ("put secret/data/prod/DB", 5),
        ("delete {}/DB --yes", 3),
        ("secret destroy {}/DB --yes --if-exists", 3),
        ("export --prefix {}", 3),
        ("import env - --prefix {}", 5),
    ] {
        let (_, error) = shell.run(line, "secret/prod", "DB=new", code);
        assert_eq!(error.matches("\n  conclave ").count(), 2, "{error}");
    }
    let (_, error) = shell.run("put {} --activate", "secret/prod/DB", "new", 5);
    assert_eq!(shell.column("list", "", "NAME"), ["prod/DB"]);
    let commands: Vec<_> = error
        .lines()
        .filter_map(|line| line.strip_prefix("  conclave "))
        .collect();
    shell.run(commands[0], "", "rotated", 0);
    shell.run(commands[1], "", "literal", 0);

    assert_eq!(
        shell.output("get {} --mount secret", "secret//prod/DB"),
        "rotated"
    );
    assert!(
        shell
            .run("audit list --secret {}", "prod/", "", 0)
            .1
            .contains("add *")
    );
    assert!(
        shell
            .run("report exposure {}", "adda", "", 5)
            .1
            .contains("misspelled")
    );

    // An existing name keeps its meaning, and a filter finds both.
    let (_, warning) = shell.run("put {} --activate", "secret/prod/DB", "again", 0);
    assert!(warning.contains("literally"), "{warning}");
    assert_eq!(shell.output("get {}", "secret/prod/DB"), "again");
    assert_eq!(shell.output("get {}", "prod/DB"), "rotated");
    assert_eq!(
        shell.column("report consumers {}", "secret/prod/DB", "SECRET"),
        ["prod/DB", "secret/prod/DB"]
    );
    shell.run("put {}", "team/kv//db", "mounted", 0);
    shell.run("put {}", "team/kv//other", "mounted", 0);
    shell.run("put {} --literal", "team/kv//db", "literal", 0);
    assert_eq!(shell.output("get {}", "team/kv//db"), "literal");
    for (line, code) in [
        ("get {}db", 0),
        ("list {}", 0),
        ("history --prefix {}", 5),
        ("undo --to 1s --prefix {} --yes", 5),
        ("delete --prefix {} --soft --dry-run", 5),
    ] {
        let (_, notice) = shell.run(line, "team/kv//", "", code);
        assert!(notice.contains("`--mount team/kv`"), "{line}: {notice}");
    }

    // Resolving needs no permission for metadata, and spends no use of a token.
    vault
        .write_policy("team", r#"path "team/kv/data/other" { capabilities = ["read"] }"#)
        .await;
    vault
        .write_policy("all", r#"path "secret/data/*" { capabilities = ["read"] }"#)
        .await;
    for settings in [
        json!({"policies": ["team"], "num_uses": 1}),
        json!({"policies": ["team", "all"]}),
    ] {
        let (client, _) = vault.create_token(settings).await;
        let reader = Shell {
            token: Some(client.token()),
            ..shell
        };
        assert_eq!(reader.output("get {}", "team/kv//other"), "mounted");
    }
    assert!(
        shell
            .column("audit list --outcome denied", "", "SECRET")
            .is_empty()
    );
    let (client, _) = vault.create_token(json!({"policies": ["team", "all"]})).await;
    let reader = Shell {
        token: Some(client.token()),
        ..shell
    };
    let (_, error) = reader.run("get {}", "team/kv/other", "", 3);
    assert!(error.contains("conclave get team/kv//other"), "{error}");
    let error = |name: &str| reader.run("get team/kv/{}", name, "", 3).1.replace(name, "NAME");
    assert_eq!(error("db"), error("missing"));

    for value in ["{\"a\": 1,}", "\u{feff}{\"a\": 1}"] {
        assert!(
            shell
                .run("put {} --activate", "object", value, 0)
                .1
                .contains("no fields")
        );
        assert_eq!(shell.output("get {}", "object"), value);
    }
    let (_, error) = shell.run("put object {}", "hunter2", "", 2);
    assert!(error.contains("--file") && !error.contains("hunter2"), "{error}");

    vault.delete("sys/mounts/secret").await.expect(204);
    vault
        .post("sys/mounts/secret", json!({"type": "kv-v2"}))
        .await
        .expect(204);
    for (line, code) in [("put {}", 0), ("secret destroy {} --yes", 0), ("get {}", 3)] {
        let (_, notice) = shell.run(line, "split", "value", code);
        assert!(notice.contains("have separate secrets"), "{notice}");
    }
}
