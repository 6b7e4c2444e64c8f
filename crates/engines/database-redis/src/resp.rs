//! Version 2 of the wire protocol, RESP. Arguments are sent with their lengths, so they stay text.

use std::io::{self, Write};
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt};
use zeroize::Zeroizing;

/// Enough to list several hundred thousand users.
const REPLY_BYTES_MAX: u64 = 128 * 1024 * 1024;
const VALUES_MAX: usize = 2 * conclave_database_driver::ACCOUNTS_MAX;
/// The type, up to 20 digits, and two line ends.
const FRAME_BYTES_MAX: usize = 25;

/// The strings and numbers of a reply, in order, with nested arrays flattened and nulls left out; or the server's error.
pub(crate) type Reply = Result<Vec<String>, String>;

pub(crate) fn encode(commands: &[&[&str]]) -> Zeroizing<Vec<u8>> {
    let arguments = commands.iter().copied().flatten();
    let argument_bytes: usize = arguments.map(|argument| argument.len() + FRAME_BYTES_MAX).sum();
    let mut bytes = Zeroizing::new(Vec::with_capacity(
        argument_bytes + commands.len() * FRAME_BYTES_MAX,
    ));
    for command in commands {
        write!(bytes, "*{}\r\n", command.len()).expect("a vector grows");
        for argument in *command {
            write!(bytes, "${}\r\n{argument}\r\n", argument.len()).expect("a vector grows");
        }
    }
    bytes
}

pub(crate) async fn read_reply(stream: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Reply> {
    let invalid = || {
        io::Error::new(
            io::ErrorKind::InvalidData,
            "the server's reply is not valid RESP, or too large",
        )
    };
    let mut stream = stream.take(REPLY_BYTES_MAX);
    let (mut values, mut error) = (Vec::new(), None);
    let (mut value_count, mut announced_count) = (0, 1_usize);
    while value_count < announced_count {
        value_count += 1;
        let mut line = Vec::new();
        if stream.read_until(b'\n', &mut line).await? == 0 {
            return Err(io::Error::new(
                io::ErrorKind::UnexpectedEof,
                "the server closed the connection",
            ));
        }
        let (prefix, text) = line
            .strip_suffix(b"\r\n")
            .and_then(<[u8]>::split_first)
            .ok_or_else(invalid)?;
        let text = String::from_utf8_lossy(text).into_owned();
        match (prefix, text.parse::<u32>()) {
            (b'+' | b':', _) => values.push(text),
            (b'-', _) => error = Some(text),
            (b'$' | b'*', _) if text == "-1" => {}
            (b'*', Ok(length)) if announced_count + length as usize <= VALUES_MAX => {
                announced_count += length as usize
            }
            (b'$', Ok(length)) => {
                let (mut bytes, frame_bytes) = (Vec::new(), u64::from(length) + 2);
                let read_bytes = (&mut stream).take(frame_bytes).read_to_end(&mut bytes).await?;
                let text = bytes
                    .strip_suffix(b"\r\n")
                    .filter(|_| read_bytes as u64 == frame_bytes);
                values.push(String::from_utf8_lossy(text.ok_or_else(invalid)?).into_owned());
            }
            _ => return Err(invalid()),
        }
    }
    Ok(error.map_or(Ok(values), Err))
}

#[cfg(test)]
mod fuzz {
    use super::*;
    use conclave_fuzz::{explore, in_bounded_memory};

    #[test]
    fn redis_replies() {
        explore!(
            "redis_replies",
            ["*3\r\n*1\r\n:1\r\n$-1\r\n$2\r\nab\r\n", "-ERR no\r\n"],
            |mut input: &[u8]| {
                let input_bytes = input.len();
                if let Ok(Ok(values)) = in_bounded_memory(input_bytes, || {
                    futures::executor::block_on(read_reply(&mut input))
                }) {
                    assert!(values.len() <= input_bytes - input.len());
                }
            }
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_line_end_in_an_argument_stays_text() {
        let bytes = encode(&[&["AUTH", "a\r\n+OK"], &["é"]]);
        let mut stream = &bytes[..];
        assert_eq!(
            read_reply(&mut stream).await.unwrap().unwrap(),
            ["AUTH", "a\r\n+OK"]
        );
        assert_eq!(read_reply(&mut stream).await.unwrap().unwrap(), ["é"]);
        assert!(stream.is_empty());
    }

    #[tokio::test]
    async fn replies_are_flattened_and_checked() {
        let read = async |text: &str| read_reply(&mut text.as_bytes()).await.ok();
        assert_eq!(
            read("*3\r\n*1\r\n:1\r\n$-1\r\n+b\r\n").await,
            Some(Ok(vec!["1".into(), "b".into()]))
        );
        assert_eq!(read("-ERR no\r\n").await, Some(Err("ERR no".into())));
        for text in [
            "",
            "+OK",
            "HTTP/1.1 400\r\n",
            "*2\r\n:1\r\n",
            "*4294967295\r\n",
            "$4294967295\r\na\r\n",
            "$-2\r\n",
        ] {
            assert_eq!(read(text).await, None, "{text:?}");
        }
    }
}
