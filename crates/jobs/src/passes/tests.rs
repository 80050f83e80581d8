//! The passes, with the real rsync.

use super::*;

struct Scene {
    directory: tempfile::TempDir,
    copy: Copy,
}

impl Scene {
    fn new(script: &str) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let [source, target, lists] =
            ["my data", "copy", "lists"].map(|name| directory.path().join(name));
        fs::create_dir(&source).unwrap();
        let scene = Self { directory, copy: Copy { source, target, lists } };
        scene.shell(script);
        scene
    }

    fn shell(&self, script: &str) -> String {
        let shell = Program::new("sh").args(["-ec", script]);
        shell.with(|command| command.current_dir(&self.copy.source)).run().unwrap()
    }

    fn differences(&self) -> String {
        self.shell("rsync -aHcni --delete ./ ../copy/")
    }
}

#[test]
fn the_last_pass_copies_what_size_and_time_do_not_show() {
    let scene = Scene::new(
        r#"mkdir -p ../outside one one.d two was-dir/x; echo kept > ../outside/f
        echo old | tee same mapped gone linked one/f was-dir/f '#notes' "$(printf 'new\nline\377')" > was-file
        echo two > two/f; touch -r one/f two/f; ln linked twin; ln -s ../outside was-link; mkfifo pipe
        sleep 2.1"#,
    );
    scene.copy.warm_pass().unwrap();
    assert_eq!(scene.differences(), "");
    scene.shell(
        "ln ../copy/same ../same
        echo new > mapped; touch -r ../copy/mapped mapped; chmod 750 .
        rm -r gone linked was-file was-dir was-link; mkdir was-file was-link
        echo new | tee linked was-dir was-link/f; mv one x; mv two one; mv x two",
    );
    scene.copy.pass().unwrap();
    assert_eq!(scene.differences(), "");
    assert_eq!(scene.shell("cat ../outside/f"), "kept\n");
    assert_eq!(scene.shell("stat -c %h ../same"), "2\n", "an unchanged file is not copied again");
}

#[test]
fn a_pass_without_the_former_list_trusts_nothing_of_the_target() {
    let scene = Scene::new(
        "echo new > f; mkdir ../copy; echo old | tee ../copy/f ../copy/more; touch -r f ../copy/f",
    );
    scene.copy.pass().unwrap();
    assert_eq!(scene.differences(), "");
}

#[test]
fn a_late_write_is_found_and_so_is_a_list_that_cannot_be_read() {
    for (change, file) in
        [("echo more >> d/f", "d/f"), ("rm d/f", "d/f"), ("ln -s f d/new", "d/new")]
    {
        let scene = Scene::new("mkdir d; echo old > d/f");
        scene.copy.pass().unwrap();
        let check = || scene.copy.check_unchanged(&scene.copy.source);
        scene.shell("mkdir empty; mkfifo pipe");
        check().unwrap();
        scene.shell(change);
        assert!(check().unwrap_err().to_string().contains(&format!("changed {file}:")), "{change}");
    }
    let scene = Scene::new("mkdir ../lists");
    scene.copy.check_unchanged(&scene.copy.source).unwrap_err();
    fs::write(scene.directory.path().join("lists").join(SOURCE), "torn").unwrap();
    scene.copy.check_unchanged(&scene.copy.source).unwrap_err();
}

#[test]
fn an_undo_brings_back_the_applications_changes_and_not_the_roles() {
    let scene = Scene::new(
        "mkdir live next ../lists; echo 1 > live/v; echo 2 > next/v; touch -r live/v next/v
        echo old | tee conf data > gone; cp -a . ../copy
        mark() { sleep .05; cat /proc/sys/kernel/random/boot_id > ../lists/$1-7; sleep .05; }
        mark copied; echo role >> conf; mark configured
        echo new > data; touch -r ../copy/data data; rm gone; mv live t; mv next live; mv t next",
    );
    let Copy { source, target, lists } = &scene.copy;
    copy_back(lists, source, target, true, "7").unwrap();
    assert_eq!(
        scene.shell("cd ../copy; cat conf data live/v next/v ../copy.7/gone"),
        "old\nnew\n2\n1\nold\n"
    );
}
