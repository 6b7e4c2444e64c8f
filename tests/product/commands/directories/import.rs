//! `conclave import json` and `import yaml`.

use super::{Cli, put_all, start};

#[tokio::test]
async fn an_export_is_imported_unchanged() {
    let cluster = start().await;
    let cli = Cli::administrator(&cluster);
    put_all(
        &cli,
        &[
            ("dev/A", "a\r\n\"$b\" é\0"),
            ("dev/B", ""),
            ("dev/C", "{ \"n\": 1 }"),
        ],
    );
    cli.succeed("export --prefix dev/ --format json --output dev.json");
    for format in ["json", "yaml"] {
        cli.succeed(&format!("import {format} dev.json --prefix {format}/"));
        cli.expect(&format!("diff dev/ {format}/ --exit-code"), 0, &["3 of 3"]);
    }
}

#[tokio::test]
async fn scalars_stay_as_typed_and_a_broken_file_writes_nothing() {
    let cluster = start().await;
    let cli = Cli::administrator(&cluster);
    cli.save(
        "a.yaml",
        "\u{feff}A: no\r\nB: 0123\r\nC: 1e3\r\ndb:\r\n  port: 05432\r\n",
    );
    cli.succeed("import yaml a.yaml --prefix app/");
    for (name, value) in [
        ("A", "no"),
        ("B", "0123"),
        ("C", "1e3"),
        ("db --field port", "05432"),
    ] {
        assert_eq!(cli.succeed(&format!("get app/{name}")), value);
    }
    for (format, text, line) in [
        ("yaml", "A: 1\nB: !hunter2\n", "broken:2"),
        ("yaml", "A: 1\n../B: hunter2\n", "line 2"),
        ("json", "{\"A\": 1,\n\"A\": \"hunter2\"}", "broken:2"),
        ("json", "{\"A\": 1,\n\"B\": hunter2}", "broken:2"),
    ] {
        cli.save("broken", text);
        let printed = cli.expect(&format!("import {format} broken --prefix new/"), 5, &[line]);
        assert!(!printed.contains("hunter2"), "{printed}");
    }
    cli.expect("get new/A", 3, &[]);
}
