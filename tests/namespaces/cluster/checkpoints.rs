//! Files that travel with a resource: changed on one node, and there on the next one after a power cut,
//! before the application starts. The nodes have disks of their own.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt, chown, symlink};
use std::path::{Path, PathBuf};
use std::time::Duration;

use wolfpack_lab::clock::wait_for;
use wolfpack_lab::lab::{Lab, LabOptions};
use wolfpack_lab::netns;

const TIMEOUT: Duration = Duration::from_secs(90);

struct Stage {
    lab: Lab,
    /// The nodes' own files, as the application names them.
    local: PathBuf,
}

impl Stage {
    fn own(&self, node: &str, name: &str) -> PathBuf {
        self.lab.node(node).own_files().join(name)
    }

    fn run(&self, node: &str, command: &[&str]) -> String {
        self.lab.wolfpack(node, command).unwrap_or_else(|e| panic!("{command:?}: {e:#}"))
    }

    /// What the application has read at its last start on this node.
    fn started(&self, node: &str) -> String {
        fs::read_to_string(self.lab.share().join(format!("started-{node}"))).unwrap_or_default()
    }

    fn wait_started(&self, node: &str, with: &str) {
        let started = || match self.started(node) {
            text if text == with => Ok(()),
            other => Err(format!("it has read '{other}'")),
        };
        wait_for(&format!("a start on {node} with '{with}'"), TIMEOUT, started)
            .unwrap_or_else(|e| panic!("{e:#}\n{}", self.lab.diagnosis()));
        self.lab.wait_online(node, "web").unwrap();
    }

    /// How often a checkpoint was copied.
    fn copies(&self, number: u32) -> u64 {
        let resource = self.lab.status("b").unwrap().resources.remove(0);
        let key = format!("Checkpoints/{}/{number}", resource.id);
        let said = self.lab.wolfpack("b", &["database", "get", &key, "Generation"]);
        let number = |said: String| said.split_whitespace().last()?.parse().ok();
        said.ok().and_then(number).unwrap_or(0)
    }

    fn wait_warned(&self, is_wanted: bool) {
        let warned = || {
            let out = self.lab.wolfpack_raw("b", &["status"]).unwrap();
            let said = String::from_utf8_lossy(&out.stdout).into_owned();
            if said.contains("checkpoints are not copied") == is_wanted {
                Ok(())
            } else {
                Err(said)
            }
        };
        wait_for("status to say whether the copy is stale", TIMEOUT, warned).unwrap();
    }

    fn wait_copied(&self, number: u32, before: u64) {
        let copied = || match self.copies(number) {
            now if now > before => Ok(()),
            now => Err(format!("{now} copies of {number}")),
        };
        wait_for("a change to be copied", TIMEOUT, copied)
            .unwrap_or_else(|e| panic!("{e:#}\n{}", self.lab.diagnosis()));
    }
}

fn stage() -> Option<Stage> {
    if let Err(e) = netns::requirements() {
        wolfpack_skip::skip(e);
        return None;
    }
    let mut lab = Lab::new(LabOptions::default()).unwrap();
    let local = lab.node("a").give_own_files().unwrap();
    lab.node("b").give_own_files().unwrap();
    for node in ["a", "b"] {
        lab.start(node).unwrap();
    }
    lab.wolfpack("a", &["cluster", "create", "demo"]).unwrap();
    lab.wait_members(&["a", "b"]).unwrap();
    Some(Stage { lab, local })
}

/// The application says with which settings it has started.
fn make_group(stage: &Stage) {
    let (local, share) = (stage.local.display(), stage.lab.share());
    let command = format!(
        "command=/bin/sh -c 'cat {local}/app.conf > {}/started-$WOLFPACK_NODE; exec sleep 100000'",
        share.display()
    );
    let checkpoints = format!("checkpoints={local}/app.conf;{local}/conf.d");
    stage.run("a", &["group", "create", "web", "--preferred", "a,b"]);
    let create = ["resource", "create", "app", "--group", "web", "--type", "generic-application"];
    stage.run("a", &[&create[..], &["--set", &command, "--set", &checkpoints]].concat());
}

fn names(directory: &Path) -> Vec<String> {
    let names =
        fs::read_dir(directory).unwrap().map(|e| e.unwrap().file_name().into_string().unwrap());
    let mut names: Vec<String> = names.collect();
    names.sort_unstable();
    names
}

#[test]
fn settings_are_on_the_next_node_before_the_application_starts() {
    let Some(mut stage) = stage() else { return };
    make_group(&stage);
    fs::write(stage.own("a", "app.conf"), "one").unwrap();
    fs::create_dir(stage.own("a", "conf.d")).unwrap();
    fs::write(stage.own("a", "conf.d/first"), "first").unwrap();
    fs::write(stage.own("b", "app.conf"), "as installed").unwrap();
    fs::create_dir(stage.own("b", "conf.d")).unwrap();
    fs::write(stage.own("b", "conf.d/stale"), "stale").unwrap();
    stage.run("a", &["group", "online", "web", "--wait"]);
    stage.wait_started("a", "one");
    assert!(stage.run("b", &["resource", "checkpoint", "app"]).contains("copied: "));
    // Changed while it runs, and copied without being asked for.
    let (file, directory) = (stage.copies(1), stage.copies(2));
    fs::write(stage.own("a", "app.conf"), "two").unwrap();
    fs::remove_file(stage.own("a", "conf.d/first")).unwrap();
    fs::write(stage.own("a", "conf.d/second"), "second").unwrap();
    fs::set_permissions(stage.own("a", "conf.d/second"), fs::Permissions::from_mode(0o640))
        .unwrap();
    chown(stage.own("a", "conf.d/second"), Some(1234), Some(5678)).unwrap();
    stage.wait_copied(1, file);
    stage.wait_copied(2, directory);
    // One more copy, by command: a change of several steps may have been copied between two of them.
    stage.run("a", &["resource", "checkpoint", "app"]);
    stage.lab.power_cut("a").unwrap();
    stage.wait_started("b", "two");
    assert_eq!(names(&stage.own("b", "conf.d")), ["second"]);
    let second = fs::metadata(stage.own("b", "conf.d/second")).unwrap();
    assert_eq!((second.mode() & 0o7777, second.uid(), second.gid()), (0o640, 1234, 5678));
    // What changes last is copied before the group is given away.
    stage.lab.power_on("a").unwrap();
    stage.lab.wait_members(&["a", "b"]).unwrap();
    fs::write(stage.own("b", "app.conf"), "three").unwrap();
    stage.run("b", &["group", "move", "web", "--to", "a", "--wait"]);
    stage.wait_started("a", "three");
    // A restart where it ran puts nothing older over what is newer.
    fs::write(stage.own("a", "app.conf"), "four").unwrap();
    stage.run("a", &["resource", "fail", "app"]);
    stage.wait_started("a", "four");
    refused(&stage);
    stage.run("a", &["group", "offline", "web", "--wait"]);
    stage.run("a", &["resource", "delete", "app"]);
    // Nothing is below it.
    assert!(!stage.run("a", &["database", "get", "Checkpoints"]).contains('/'), "copies are left");
}

/// What an application has put where its settings were is not followed out of there.
fn refused(stage: &Stage) {
    fs::remove_file(stage.own("a", "app.conf")).unwrap();
    symlink("/etc/shadow", stage.own("a", "app.conf")).unwrap();
    let out = stage.lab.wolfpack_raw("a", &["resource", "checkpoint", "app"]).unwrap();
    let said = String::from_utf8_lossy(&out.stderr).into_owned();
    assert!(!out.status.success() && said.contains("it is a symbolic link"), "{said}");
    stage.wait_warned(true);
    let out =
        stage.lab.wolfpack_raw("a", &["resource", "set", "app", "--set", "checkpoints=/etc/../x"]);
    let said = String::from_utf8_lossy(&out.unwrap().stderr).into_owned();
    assert!(said.contains("not a plain path"), "{said}");
    fs::remove_file(stage.own("a", "app.conf")).unwrap();
    fs::write(stage.own("a", "app.conf"), "five").unwrap();
    stage.wait_warned(false);
}
