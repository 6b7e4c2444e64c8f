//! Devices that write to a socket or to syslog.

use super::{assert_none_skipped, builder, enable, numbers_in, parse_lines, read_numbered};
use conclave_testkit::{TIMEOUT, providers::assert_error, vault::Vault};
use serde_json::json;
use std::time::Duration;
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, BufReader},
    net::{TcpListener, TcpSocket, UdpSocket, UnixDatagram, UnixListener},
    time::{sleep, timeout},
};

/// Reads lines until one has `text`, or the connection is closed.
async fn read_until(stream: impl AsyncRead + Unpin, text: &str) -> String {
    let (mut reader, mut lines) = (BufReader::new(stream), String::new());
    while !lines.contains(text) && reader.read_line(&mut lines).await.unwrap() > 0 {}
    lines
}

#[tokio::test]
async fn a_collector_that_drops_its_connection_gets_the_entries_again() {
    let directory = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let addresses = json!([format!("tcp://{address}")]).to_string();
    let cluster = builder(1, directory.path())
        .setting("audit_devices.addresses", &addresses)
        .start()
        .await;
    let root = Vault::root(&cluster);
    let options = json!({"address": address, "socket_type": "udp", "skip_test": "true"});
    assert_error(
        &enable(&root, "udp", "socket", options).await,
        400,
        "audit_devices.addresses",
    );
    enable(
        &root,
        "tcp",
        "socket",
        json!({"address": address, "write_timeout": "10s"}),
    )
    .await
    .expect(204);
    let collect = async {
        let test_lines = read_until(listener.accept().await.unwrap().0, "sys/audit/test").await;
        assert_eq!(parse_lines(&test_lines).len(), 1);
        // The node's writes succeed, but the collector never reads them.
        let (stream, _) = listener.accept().await.unwrap();
        read_numbered(&root, 0..5).await;
        let mut buffer = vec![0; 1 << 16];
        loop {
            let count = stream.peek(&mut buffer).await.unwrap();
            if String::from_utf8_lossy(&buffer[..count]).contains("secret/data/n4") {
                break;
            }
            tokio::task::yield_now().await;
        }
        drop(stream);
        read_until(listener.accept().await.unwrap().0, "secret/data/n4").await
    };
    assert_none_skipped(&numbers_in(&timeout(TIMEOUT, collect).await.unwrap()), 5);
}

/// Appends complete lines to `text` until it has `end`, `count` were read, or the connection fails.
async fn append_lines(
    reader: &mut BufReader<impl AsyncRead + Unpin>,
    text: &mut String,
    end: &str,
    count: usize,
) {
    for _ in 0..count {
        let mut line = String::new();
        if reader.read_line(&mut line).await.is_err() || !line.ends_with('\n') {
            return;
        }
        *text += &line;
        if line.contains(end) {
            return;
        }
    }
}

#[tokio::test]
async fn a_slow_collector_that_pauses_misses_nothing() {
    const END: &str = "secret/data/n299";
    let directory = tempfile::tempdir().unwrap();
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(1 << 15).unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let listener = socket.listen(8).unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let cluster = builder(1, directory.path())
        .setting(
            "audit_devices.addresses",
            &json!([format!("tcp://{address}")]).to_string(),
        )
        .start()
        .await;
    let root = Vault::root(&cluster);
    // The prefix makes the lines long.
    let options =
        json!({"address": address, "write_timeout": "1s", "skip_test": "true", "prefix": " ".repeat(1000)});
    enable(&root, "tcp", "socket", options).await.expect(204);
    let collect = async {
        let (mut reader, mut text) = (BufReader::new(listener.accept().await.unwrap().0), String::new());
        for _ in 0..400 {
            append_lines(&mut reader, &mut text, END, 1).await;
            sleep(Duration::from_millis(8)).await;
        }
        // The collector pauses until the node reconnects, and then reads all that it has received.
        while !text.contains(END) {
            let mut next_reader = BufReader::new(listener.accept().await.unwrap().0);
            append_lines(&mut reader, &mut text, END, usize::MAX).await;
            append_lines(&mut next_reader, &mut text, END, usize::MAX).await;
            reader = next_reader;
        }
        text
    };
    let (text, ()) = tokio::join!(timeout(TIMEOUT, collect), read_numbered(&root, 0..300));
    assert_none_skipped(&numbers_in(&text.unwrap()), 300);
}

#[tokio::test]
async fn a_collector_that_closed_its_connection_gets_the_disabling() {
    let directory = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let listed_address = format!("tcp://{address}");
    let cluster = builder(1, directory.path())
        .setting("audit_devices.addresses", &json!([listed_address]).to_string())
        .start()
        .await;
    let root = Vault::root(&cluster);
    let response = enable(&root, "tcp", "socket", json!({"address": listed_address})).await;
    assert_error(&response, 400, "without a scheme");
    let options = json!({"address": address, "skip_test": "true"});
    enable(&root, "tcp", "socket", options).await.expect(204);
    read_numbered(&root, 0..1).await;
    let collect = async {
        read_until(listener.accept().await.unwrap().0, "secret/data/n0").await;
        root.delete("sys/audit/tcp").await.expect(204);
        // The first reconnection fails too: closing it with unread lines resets it.
        listener.accept().await.unwrap().0.peek(&mut [0]).await.unwrap();
        read_until(listener.accept().await.unwrap().0, r#""operation":"delete""#).await
    };
    let text = timeout(TIMEOUT, collect).await.unwrap();
    assert!(text.contains(r#""operation":"delete""#), "{text}");
}

#[tokio::test]
async fn udp_unix_and_syslog_devices_frame_their_lines() {
    let directory = tempfile::tempdir().unwrap();
    let (unix_path, syslog_path) = (directory.path().join("stream"), directory.path().join("syslog"));
    let udp = UdpSocket::bind("127.0.0.1:0").await.unwrap();
    let udp_address = udp.local_addr().unwrap().to_string();
    let addresses = json!([
        format!("udp://{udp_address}"),
        format!("unix://{}", unix_path.display())
    ]);
    let cluster = builder(1, directory.path())
        .setting("audit_devices.addresses", &addresses.to_string())
        .setting("audit_devices.syslog_socket", syslog_path.to_str().unwrap())
        .start()
        .await;
    let root = Vault::root(&cluster);
    let unix_options = json!({"address": unix_path, "socket_type": "unix"});
    assert_error(
        &enable(&root, "unix", "socket", unix_options.clone()).await,
        400,
        "No such file",
    );
    let (unix, syslog) = (
        UnixListener::bind(&unix_path).unwrap(),
        UnixDatagram::bind(&syslog_path).unwrap(),
    );
    let udp_options = json!({"address": udp_address, "socket_type": "udp", "prefix": "key "});
    enable(&root, "unix", "socket", unix_options).await.expect(204);
    enable(&root, "udp", "socket", udp_options).await.expect(204);
    enable(
        &root,
        "syslog",
        "syslog",
        json!({"facility": "local3", "tag": "conclave"}),
    )
    .await
    .expect(204);
    read_numbered(&root, 0..3).await;

    let collect = async {
        let (mut buffer, mut syslog_lines, mut udp_lines) = (vec![0; 1 << 16], String::new(), String::new());
        while !syslog_lines.contains("secret/data/n2") {
            let count = syslog.recv(&mut buffer).await.unwrap();
            let (header, line) = str::from_utf8(&buffer[..count])
                .unwrap()
                .split_once("]: ")
                .unwrap();
            let end = format!(" conclave[{}", cluster.pid(0));
            assert!(header.starts_with("<158>") && header.ends_with(&end), "{header}");
            syslog_lines += line;
        }
        while !udp_lines.contains("secret/data/n2") {
            let count = udp.recv(&mut buffer).await.unwrap();
            udp_lines += str::from_utf8(&buffer[..count])
                .unwrap()
                .strip_prefix("key ")
                .unwrap();
        }
        read_until(unix.accept().await.unwrap().0, "sys/audit/test").await;
        [
            syslog_lines,
            udp_lines,
            read_until(unix.accept().await.unwrap().0, "secret/data/n2").await,
        ]
    };
    for lines in timeout(TIMEOUT, collect).await.unwrap() {
        assert_none_skipped(&numbers_in(&lines), 3);
    }
}
