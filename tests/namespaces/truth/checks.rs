//! Health checks, and the last output of a program that fails.

use std::fs;

use anyhow::{Result, ensure};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use wolfpack_lab::lab::{LabOptions, cluster_address};

use crate::{WELL, certified, on_stage, run, says, script};

const CREATE: &str = "resource create app --group web --type generic-application --set";

#[test]
fn a_hung_nginx_is_restarted() -> Result<()> {
    on_stage(LabOptions::default(), &["/usr/sbin/nginx", "/usr/bin/openssl"], |stage| {
        stage.make_cluster_without_disk()?;
        let (lab, files, address) = (&stage.lab, certified()?, cluster_address());
        let dir = files.path().display();
        let temporary = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"]
            .map(|of| format!("{of}_temp_path {dir};"));
        let config = format!(
            "user root; daemon off; master_process off; pid {dir}/pid; error_log stderr; events {{}}
             http {{ access_log off; {} server {{ listen {address}:80; listen {address}:443 ssl;
             ssl_certificate cert.pem; ssl_certificate_key key.pem;
             if (-f {dir}/sick) {{ return 503; }} return 200; }} }}",
            temporary.concat()
        );
        fs::write(files.path().join("conf"), config)?;
        run(lab, CREATE, &[&format!("command=nginx -c {dir}/conf"), "--depends-on", "address"])?;
        says(lab, "a", "resource set app --set check=80", "a port is written tcp:80")?;
        run(lab, "resource set app --looks-alive-ms 500 --set check_timeout_ms=2s", &[])?;
        for check in ["tcp:80".into(), format!("http://{address}/"), format!("https://{address}/")]
        {
            run(lab, "resource offline app --wait", &[])?;
            run(lab, &format!("resource set app --set check={check}"), &[])?;
            run(lab, "resource online app --wait=60", &[])?;
        }
        let pid = || anyhow::Ok(fs::read_to_string(files.path().join("pid"))?.trim().parse()?);
        let hung = pid()?;
        kill(Pid::from_raw(hung), Signal::SIGSTOP)?;
        says(lab, "a", "events", "its check keeps failing: no answer within 2000 ms")?;
        says(lab, "a", "status", WELL)?;
        ensure!(pid()? != hung, "it was not restarted");
        fs::write(files.path().join("sick"), "")?;
        says(lab, "b", "resource status app", "its check has not passed yet: HTTP status 503")
            .map(drop)
    })
}

#[test]
fn a_check_must_pass_first_and_may_then_fail_for_a_while() -> Result<()> {
    on_stage(LabOptions::default(), &[], |stage| {
        stage.make_cluster_without_disk()?;
        let lab = &stage.lab;
        let ready = lab.share().join("ready");
        run(
            lab,
            CREATE,
            &["command=sleep 77777", "--set", &format!("check=cat {}", ready.display())],
        )?;
        run(lab, "resource set app --looks-alive-ms 200 --set check_failures=1000", &[])?;
        run(lab, "group online web", &[])?;
        says(lab, "b", "resource status app", "its check has not passed yet: cat:")?;
        says(lab, "b", "status", "is pending")?;
        let started = lab.node("a").find(&["77777"])?;
        for _ in 0..2 {
            fs::write(&ready, "")?;
            says(lab, "b", "status", WELL)?;
            fs::remove_file(&ready)?;
            says(lab, "b", "status", "WARNING resource 'app' on a: its check fails")?;
        }
        ensure!(
            started.len() == 1 && lab.node("a").find(&["77777"])? == started,
            "it was restarted"
        );
        Ok(())
    })
}

#[test]
fn a_failure_keeps_the_last_output_also_after_a_crash_of_the_monitor() -> Result<()> {
    on_stage(LabOptions::default(), &[], |stage| {
        stage.make_cluster_without_disk()?;
        let (lab, a) = (&stage.lab, stage.lab.node("a"));
        let text = "until rm $0.end 2>&-; do echo working; sleep 0.05; done; echo \"login $P refused\" >&2; exit 3";
        let program = script(&lab.share().join("talker"), text)?;
        run(lab, CREATE, &[&format!("command={program}"), "--set", "environment=P=a-password"])?;
        run(lab, "group online web --wait", &[])?;
        a.kill(a.monitor()?)?;
        wolfpack_lab::clock::wait_for(
            "the next monitor to attach",
            wolfpack_lab::lab::TIMEOUT,
            || {
                let log = a.log_tail("guard.log", 10_000);
                let attached =
                    log.lines().any(|line| line.contains("attached") && line.contains("\"app\""));
                if attached { Ok(()) } else { Err(log) }
            },
        )?;
        says(lab, "a", "status", WELL)?;
        fs::write(format!("{program}.end"), "")?;
        let events =
            says(lab, "b", "events --all-nodes", "see 'wolfpack resource output app --node a'")?;
        ensure!(!events.contains("refused"), "{events}");
        // The program has been restarted, and has printed again.
        says(lab, "b", "resource output app --node a", "refused -- its last failure -- working")?;
        ensure!(
            a.log_tail("guard.log", 10_000).contains("working\n"),
            "the output is not in the log"
        );
        Ok(())
    })
}
