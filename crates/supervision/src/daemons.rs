//! Recognises client programs that delegate their work to a daemon, which continues when the client
//! is killed.
//!
//! Work started through such a client is not a descendant of the guard and does not carry its
//! resource's mark. Killing the client therefore proves nothing. If the client forwards a request
//! to stop, its own exit does prove that the work has stopped. [`outside`] lists the known clients.

use wolfpack_kinds::properties::outside;

/// Whose work it is.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Work {
    /// That of the program and what it starts.
    Own,
    /// A daemon's. The client passes SIGTERM on, and ends when the work has ended.
    Passed(String),
    /// A daemon's, and the client's end says nothing of it. What to do instead, in words.
    Lost(String),
}

/// Whose work it is that a command line has done.
pub fn work(command: &str) -> Work {
    match outside::client(command) {
        None => Work::Own,
        // Then it starts the program itself.
        Some(("systemd-run", _)) if command.contains("--scope") => Work::Own,
        Some(("systemd-run", _)) => Work::Lost(
            "systemd would run it, and would continue to run it when the resource has stopped: \
             remove systemd-run, add --scope, or create a unit and use generic-service"
                .into(),
        ),
        Some((client, _)) => Work::Passed(client.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_is_told_from_what_works_itself() {
        assert_eq!(work("/usr/bin/docker run --rm web"), Work::Passed("docker".into()));
        assert!(matches!(work("systemd-run --wait /bin/web"), Work::Lost(_)));
        for own in ["/usr/bin/systemd-run --scope /bin/web", "podman run web", "/bin/web"] {
            assert_eq!(work(own), Work::Own, "{own}");
        }
    }
}
