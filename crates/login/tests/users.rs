//! The real program and the real PAM, for users that only this test has.

#![allow(clippy::disallowed_methods, reason = "tests start programs as they like")]

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::UnixListener;
use std::path::Path;
use std::process::{Command, Stdio};

use wolfpack_admin::access::{Login, LoginReply};
use wolfpack_types::caller::Right;

/// 'secret', as `openssl passwd -6` writes it.
const SECRET: &str = "$6$wolfpack$UvwsAgbC3rT7uvADWHC4Pp/5Wa4QBkfGzfCgC./mDxc/vZW7WZRimkowudJPe7OGv7tkvFJtXh3/XCVvhoAjS.";

/// Mounts the files of the test over those of the machine, for the program alone.
const SCRIPT: &str = "for file in passwd group shadow pam.d; do mount --bind \"$1/$file\" /etc/$file; done; exec \"$2\"";

fn machine(dir: &Path) {
    let write = |name: &str, text: &str| fs::write(dir.join(name), text).unwrap();
    fs::create_dir(dir.join("pam.d")).unwrap();
    // Without the delay after a wrong password.
    write(
        "pam.d/wolfpack",
        "auth required pam_unix.so nodelay nullok\naccount required pam_unix.so\n",
    );
    let user = |name: &str, id: u32| format!("{name}:x:{id}:{id}::/:/bin/sh\n");
    let users = ["anna", "berta", "carl", "dora", "emil"];
    let all: String = users.iter().zip(1001..).map(|(name, id)| user(name, id)).collect();
    write("passwd", &format!("root:x:0:0::/:/bin/sh\n{all}"));
    write(
        "group",
        "root:x:0:\nwolfpack-viewer:x:901:anna,berta,dora,emil\nwolfpack-operator:x:902:anna\nwolfpack-admin:x:903:\n",
    );
    // Carl is in no group, dora has no password, berta's account has expired, and emil must change his password.
    write(
        "shadow",
        &format!(
            "root:*:1::::::\nanna:{SECRET}:1::::::\nberta:{SECRET}:1:::::2:\ncarl:{SECRET}:1::::::\ndora::1::::::\nemil:{SECRET}:0::::::\n"
        ),
    );
}

fn ask(dir: &Path, user: &str, password: &str) -> LoginReply {
    let mut program = Command::new("unshare");
    program.args(["--mount", "--", "sh", "-ec", SCRIPT, "sh"]).arg(dir);
    program.arg(env!("CARGO_BIN_EXE_wolfpack-login")).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut program = program.env("WOLFPACK_SOCKET", dir.join("api.sock")).spawn().unwrap();
    let (user, password) = (user.to_owned(), password.into());
    let login = Login { user, password, from: "192.0.2.7".into() };
    let line = serde_json::to_string(&login).unwrap() + "\n";
    program.stdin.take().unwrap().write_all(line.as_bytes()).unwrap();
    let out = program.wait_with_output().unwrap();
    assert!(out.status.success(), "{out:?}");
    serde_json::from_slice::<LoginReply>(&out.stdout).unwrap()
}

#[test]
fn a_password_and_a_group_let_a_user_in() {
    let mounts = Command::new("unshare").args(["--mount", "--", "true"]).output();
    let mounts = mounts.is_ok_and(|out| out.status.success());
    if !mounts || !Path::new("/etc/shadow").exists() {
        wolfpack_skip::skip("this needs root, and 'unshare' of util-linux");
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    machine(dir.path());
    let ask = |user, password| ask(dir.path(), user, password);
    let service = UnixListener::bind(dir.path().join("api.sock")).unwrap();
    let asked = std::thread::spawn(move || {
        let (stream, mut line) = (service.accept().unwrap().0, String::new());
        BufReader::new(&stream).read_line(&mut line).unwrap();
        let login = r#""user":"anna","right":"operator","ends_ms":1,"session":"s""#;
        writeln!(&stream, r#"{{"reply":"logged-in",{login}}}"#).unwrap();
        line
    });
    let anna = ask("anna", "secret");
    assert_eq!((anna.right, anna.session), (Some(Right::Operator), Some("s".into())));
    assert!(asked.join().unwrap().contains(r#""access-session","user":"anna","right":"operator""#));
    for (user, why) in [("berta", "refuses the account"), ("emil", "must be changed")] {
        let refused = ask(user, "secret");
        assert!(
            refused.right.is_none() && refused.why.as_ref().unwrap().contains(why),
            "{refused:?}"
        );
    }
    for (user, password) in [
        ("anna", "Secret"),
        ("anna", ""),
        ("anna", "secret\0"),
        ("berta", "guess"),
        ("carl", "secret"),
        ("dora", ""),
        ("dora", "secret"),
        ("root", "secret"),
        ("nobody", "secret"),
        ("", "secret"),
        ("anna\n", "secret"),
    ] {
        assert_eq!(ask(user, password), LoginReply::default(), "{user:?} {password:?}");
    }
}
