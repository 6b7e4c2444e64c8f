//! Confirms corruption with a second read: a transient error (bad RAM, a cable) does not mean that the stored data is
//! corrupt.

use std::io;

const LOG_TARGET: &str = "conclave_cluster::agreement::fault";

/// Runs a read and retries it once if it finds corruption. Use it wherever corruption would halt the node.
pub fn retry_on_corruption<T>(mut read: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    match read() {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            tracing::error!(target: LOG_TARGET, %error, "a read of the state found corrupt data; retrying once");
            read()
        }
        result => result,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_read_that_succeeds_on_retry_is_not_corruption() {
        let of = |kinds: &[Option<io::ErrorKind>]| {
            let mut looks = kinds.iter();
            let result =
                retry_on_corruption(|| looks.next().unwrap().map_or(Ok(()), |kind| Err(kind.into())));
            (result.is_ok(), looks.len())
        };
        let (bad, failed) = (Some(io::ErrorKind::InvalidData), Some(io::ErrorKind::Other));
        assert_eq!(of(&[None, bad]), (true, 1));
        assert_eq!(of(&[bad, None]), (true, 0));
        assert_eq!(of(&[bad, bad, None]), (false, 1));
        assert_eq!(of(&[failed, None]), (false, 1));
    }
}
