//! Two replicas of one directory: the two nodes' contents are swapped into its place as they act.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::{self, Cursor, Read, Write};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{MetadataExt, PermissionsExt, symlink};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::SystemTime;

use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};
use rustix::fs::{RenameFlags, XattrFlags, getxattr, renameat_with, setxattr};
use tempfile::TempDir;
use wolfpack_admin::files::SWITCHING;
use wolfpack_host::Program;

use super::*;
use crate::nofollow::below;
use crate::scanner::Tree;
use crate::{first_format, wire};

const ASKED: Occasion = Occasion { is_asked: true, is_overruled: false, is_repeated: true };

/// Calls its function before the test, with false, and after the journal is written, with true.
struct Hook<F>(F);

impl<F: FnMut(bool) -> Result<()>> Gate for Hook<F> {
    fn test(&mut self, _: &Path, _: &[&Name], _: &[&Name]) -> Result<()> {
        self.0(false)
    }

    fn confirm(&mut self) -> Result<()> {
        self.0(true)
    }
}

fn open() -> impl Gate {
    Hook(|_| Ok(()))
}

/// The node that acts has its files in `app`, and the other one in a directory of its name.
#[derive(Clone)]
struct Places(PathBuf);

impl Places {
    fn app(&self) -> PathBuf {
        self.0.join("app")
    }

    fn of(&self, node: &str) -> PathBuf {
        Some(self.0.join(node)).filter(|own| own.exists()).unwrap_or_else(|| self.app())
    }

    fn turn_to(&self, node: &str) {
        if self.0.join(node).exists() {
            let other = if node == "a" { "b" } else { "a" };
            fs::rename(self.app(), self.0.join(other)).unwrap();
            fs::rename(self.0.join(node), self.app()).unwrap();
        }
    }
}

/// Answers each request when the client reads, with the server's files in place.
struct Line {
    places: Places,
    nodes: [&'static str; 2],
    served: Arc<Served>,
    /// It runs on the server before the second answer.
    meanwhile: &'static str,
    sent: Vec<u8>,
    hello_bytes: usize,
    answers: usize,
    answer: Cursor<Vec<u8>>,
}

struct Duplex<'a>(&'a [u8], Vec<u8>);

impl Read for Duplex<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.0.read(buffer)
    }
}

impl Write for Duplex<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.1.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Write for Line {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.sent.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        if self.hello_bytes == 0 {
            self.hello_bytes = self.sent.len();
        }
        Ok(())
    }
}

impl Read for Line {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if self.answer.position() == self.answer.get_ref().len() as u64 {
            let [client, server] = self.nodes;
            self.places.turn_to(server);
            self.answers += 1;
            if self.answers == 2 && !self.meanwhile.is_empty() {
                sh(&self.places.app(), self.meanwhile);
            }
            let mut duplex = Duplex(&self.sent, Vec::new());
            wire::serve(&mut duplex, |_| Ok(Arc::clone(&self.served))).unwrap();
            // In format 1, the manifest answers the greeting.
            let repeated = if self.sent[4] == 1 { self.answer.position() } else { 0 };
            self.answer = Cursor::new(duplex.1);
            self.answer.set_position(repeated);
            self.sent.truncate(self.hello_bytes);
            self.places.turn_to(client);
        }
        self.answer.read(buffer)
    }
}

fn sh(directory: &Path, script: &str) -> String {
    Program::new("sh").args(["-ec", script]).with(|sh| sh.current_dir(directory)).run().unwrap()
}

struct Lab {
    _top: TempDir,
    places: Places,
    /// On another file system than the files, or on the same.
    state: TempDir,
    scope: Scope,
    replicas: BTreeMap<&'static str, Replica>,
    owner: &'static str,
    is_first_format: bool,
    meanwhile: &'static str,
}

impl Lab {
    /// The files are in memory, where a flush waits for no other test.
    fn new(state_in: &Path) -> Self {
        let top = tempfile::tempdir_in("/dev/shm").unwrap();
        let places = Places(top.path().canonicalize().unwrap());
        let scope = Scope { roots: vec![places.app()], exceptions: vec!["*.log".into()] };
        sh(&places.0, "mkdir app b");
        let (state, replicas) = (tempfile::tempdir_in(state_in).unwrap(), BTreeMap::new());
        Self {
            _top: top,
            places,
            state,
            scope,
            replicas,
            owner: "a",
            is_first_format: false,
            meanwhile: "",
        }
    }

    fn copied() -> Self {
        let mut lab = Self::new("/dev/shm".as_ref());
        lab.sh("a", FIRST_STATE);
        lab.follow(&mut open()).unwrap();
        lab
    }

    fn sh(&self, node: &str, script: &str) -> String {
        sh(&self.places.of(node), script)
    }

    fn state(&self, node: &str) -> PathBuf {
        self.state.path().join(node)
    }

    fn idle(&self) -> &'static str {
        if self.owner == "a" { "b" } else { "a" }
    }

    /// Starts the node's program if it does not run, and has it read its files.
    fn on(&mut self, node: &'static str) -> &mut Replica {
        self.places.turn_to(node);
        let (state, role) =
            (self.state(node), if node == self.owner { Role::Owner } else { Role::Idle });
        let replica = self.replicas.entry(node).or_insert_with(|| {
            let store = Store::open(&state, &state.join("backups")).unwrap();
            Replica::open(store, "id", "web", &self.scope).unwrap()
        });
        replica.scanner.hurry();
        replica.refresh(&self.scope, role).unwrap();
        replica
    }

    fn source(&mut self, client: &'static str, server: &'static str) -> Source {
        let line = Line {
            served: Arc::clone(&self.on(server).served),
            places: self.places.clone(),
            nodes: [client, server],
            meanwhile: std::mem::take(&mut self.meanwhile),
            sent: Vec::new(),
            hello_bytes: 0,
            answers: 0,
            answer: Cursor::default(),
        };
        Source::open(Box::new(line), "id", self.is_first_format).unwrap()
    }

    fn follow_on(&mut self, occasion: Occasion, gate: &mut dyn Gate) -> Result<Switched> {
        let mut owner = self.source(self.idle(), self.owner);
        self.on(self.idle()).follow(&mut owner, occasion, gate)
    }

    fn follow(&mut self, gate: &mut dyn Gate) -> Result<Switched> {
        self.follow_on(ASKED, gate)
    }

    /// As tools that know nothing of manifests see it.
    fn listing(&self, node: &str) -> String {
        let script = "find . ! -name '*.log' -printf '%p %y %m %U %G %l\\n' \
            -type f -printf '%p %T@\\n' -exec md5sum {} ';' | sort";
        self.sh(node, script)
    }

    fn assert_equal(&mut self) {
        assert_eq!(self.listing("a"), self.listing("b"));
        let [a, b] = ["a", "b"].map(|node| self.on(node).manifest().read().state());
        assert_eq!(a, b);
    }

    fn disputed(&mut self) -> Vec<String> {
        let manifest = self.on(self.idle()).manifest();
        let manifest = manifest.read();
        let names = manifest.head.marked(Mark::Disputed).flat_map(|name| name.file_name());
        names.map(|name| name.display().to_string()).collect()
    }

    /// Runs a script in the node's state directory, where `$app` leads from a kept tree to the files.
    fn sh_in_state(&self, node: &str, script: &str) -> String {
        sh(&self.state(node), &format!("app={}\n{script}", self.places.app().display()))
    }

    /// Follows, and stops where a power cut could: so many steps are taken, and maybe half of the next.
    /// `then` happens before the node's program starts again. Returns whether any step was left.
    fn cut(&mut self, taken: usize, is_half: bool, then: impl FnOnce(&Self)) -> bool {
        let (state, mut is_early) = (self.state(self.idle()), false);
        let mut cut = Hook(|is_committed| {
            let file = state.join("files").join(SWITCHING).join("id.web");
            let (true, Ok(bytes)) = (is_committed, fs::read(file)) else { return Ok(()) };
            let (_, mut journal): (u16, Journal) = postcard::from_bytes(&bytes)?;
            let store = Store::open(&state, &state.join("backups"))?;
            let next = journal.steps.get(taken).cloned();
            journal.steps.truncate(taken);
            journal.apply(&store.stage("id"), &store.kept)?;
            is_early = next.is_some();
            if let Some((name, Step::Put { .. }, None)) = next.filter(|_| is_half) {
                let staged = below(&store.stage("id"), &name);
                let _ = renameat_with(CWD, staged, CWD, &*name, RenameFlags::EXCHANGE);
            }
            resume_unwind(Box::new(()))
        });
        let _ = catch_unwind(AssertUnwindSafe(|| self.follow(&mut cut)));
        self.replicas.remove(self.idle());
        then(self);
        self.on(self.idle());
        is_early
    }

    fn restore(&mut self, time_us: u64) -> Result<Switched> {
        let owner = self.owner;
        let nodes = [self.source(owner, owner), self.source(owner, self.idle())];
        let replica = self.on(owner);
        let staged = replica.stage_past(time_us, true, nodes.into_iter())?;
        replica.switch(staged, &mut open())
    }
}

fn now_us() -> u64 {
    SystemTime::UNIX_EPOCH.elapsed().unwrap().as_micros().try_into().unwrap()
}

const FIRST_STATE: &str = "mkdir -p releases/1 to-file/deep to-link gone/empty; ln -s releases/1 current; chmod 751 gone
    for f in releases/1/code to-file/deep/x to-link/y gone/z to-directory mode time; do echo 1 > $f; done";
const SECOND_STATE: &str = "mkdir releases/2; echo 2 > releases/2/code; ln -sfn releases/2 current
    rm -r to-file to-link gone to-directory; echo 2 > to-file; ln -s releases to-link
    mkdir to-directory; echo 2 > to-directory/y; chmod 4750 mode; chmod 1777 releases; touch -d 2001-01-01 time";

fn both_file_systems() -> [Lab; 2] {
    [Lab::new(&std::env::temp_dir()), Lab::new("/dev/shm".as_ref())]
}

#[test]
fn a_copy_is_exact_and_keeps_what_it_replaces() {
    for (mut lab, is_first_format) in both_file_systems().into_iter().zip([false, true]) {
        lab.is_first_format = is_first_format;
        lab.sh("a", FIRST_STATE);
        lab.sh("b", "echo own > mode; echo own > only-here; echo own > b.log");
        let name = OsStr::from_bytes(b"new\nline \xff");
        fs::write(lab.places.of("a").join(name), "").unwrap();
        // Not every file system has such attributes.
        let has_attribute =
            setxattr(lab.places.of("a").join(name), "user.origin", b"a", XattrFlags::empty())
                .is_ok();
        lab.follow(&mut open()).unwrap();
        let copy = lab.places.of("b").join(name);
        assert_eq!(getxattr(copy, "user.origin", &mut [0_u8; 9][..]).is_ok(), has_attribute);
        lab.assert_equal();
        lab.sh("a", SECOND_STATE);
        lab.follow(&mut open()).unwrap();
        lab.assert_equal();
        lab.sh("b", "grep own b.log");
        let script = "grep -q own backups/web/*-first$app/only-here; cd files/kept/web/*$app/gone; cat z; stat -c %a . empty";
        assert_eq!(lab.sh_in_state("b", script), "1\n751\n755\n");
    }
}

#[test]
fn a_refused_state_changes_nothing() {
    let mut lab = Lab::copied();
    let before = lab.listing("b");
    lab.sh("a", SECOND_STATE);
    for late in [false, true] {
        let mut gate = Hook(|is_committed| if is_committed == late { bail!("no") } else { Ok(()) });
        lab.follow(&mut gate).unwrap_err();
        assert_eq!(lab.listing("b"), before);
    }
    lab.follow(&mut open()).unwrap();
    lab.assert_equal();
}

#[test]
fn a_switch_that_is_cut_at_any_step_is_completed() {
    for (state_in, is_half) in
        [("/dev/shm".into(), false), ("/dev/shm".into(), true), (std::env::temp_dir(), false)]
    {
        // Each flush of a real disk waits for all other tests.
        for taken in (0..).step_by(if state_in == Path::new("/dev/shm") { 1 } else { 5 }) {
            let mut lab = Lab::new(&state_in);
            lab.sh("a", FIRST_STATE);
            lab.follow(&mut open()).unwrap();
            lab.sh("a", SECOND_STATE);
            let is_early = lab.cut(taken, is_half, |_| {});
            lab.assert_equal();
            lab.sh_in_state("b", "grep 1 files/kept/web/*$app/to-directory; [ ! -e backups ]");
            if !is_early {
                break;
            }
        }
    }
}

#[test]
fn a_stray_change_rests_then_gives_way_and_can_still_be_chosen() {
    let mut lab = Lab::copied();
    lab.sh("b", "echo stray > mode; echo stray > access.log.1; rm time");
    lab.sh("a", "echo 2 > gone/z");
    lab.follow_on(Occasion::default(), &mut open()).unwrap();
    assert_eq!(lab.sh("b", "cat gone/z mode"), "2\nstray\n");
    lab.follow(&mut open()).unwrap();
    lab.assert_equal();
    lab.sh_in_state("b", "cd backups/web/*$app; grep stray mode; grep stray access.log.1");
    let mut idle = lab.source("a", "b");
    let owner = lab.on("a");
    let staged = owner.stage_changes_of(&mut idle).unwrap();
    owner.switch(staged, &mut open()).unwrap();
    assert_eq!(lab.sh("a", "cat gone/z mode; [ ! -e time ]"), "2\nstray\n");
    lab.follow(&mut open()).unwrap();
    lab.assert_equal();
}

#[test]
fn a_former_owners_change_waits_for_a_person_and_holds_up_no_other() {
    let mut lab = Lab::copied();
    let edits = "chmod 600 mode; echo 2 > new; rm time";
    lab.sh("a", edits);
    lab.owner = "b";
    lab.sh("b", "echo 2 > gone/z");
    lab.follow(&mut open()).unwrap();
    assert_eq!(lab.disputed(), ["mode", "new", "time"]);
    lab.sh("a", "grep 2 gone/z; grep 2 new");
    lab.sh("b", "chmod 600 mode");
    lab.follow(&mut open()).unwrap();
    assert_eq!(lab.disputed(), ["new", "time"]);
    lab.follow_on(Occasion { is_overruled: true, ..ASKED }, &mut open()).unwrap();
    lab.assert_equal();
    lab.sh_in_state("a", "grep 2 backups/web/*$app/new");
}

#[test]
fn an_edit_of_a_node_that_has_not_heard_of_its_ownership_yet_was_meant() {
    let mut lab = Lab::copied();
    lab.sh("b", "echo 2 > mode");
    lab.on("b");
    lab.owner = "b";
    lab.on("b");
    lab.owner = "a";
    lab.follow(&mut open()).unwrap();
    assert_eq!(lab.disputed(), ["mode"]);
}

#[test]
fn a_file_that_changes_during_its_copy_holds_up_no_other() {
    let mut lab = Lab::copied();
    for is_repeated in [false, true] {
        lab.sh("a", "echo 2 > mode; echo 2 > time; echo 2 > vanishing");
        lab.meanwhile = "echo later > time; rm vanishing";
        let switched = lab.follow_on(Occasion { is_repeated, ..ASKED }, &mut open());
        assert_eq!(switched.is_ok(), is_repeated);
    }
    assert_eq!(lab.sh("b", "cat mode time; [ ! -e vanishing ]"), "2\nlater\n");
    lab.follow(&mut open()).unwrap();
    lab.assert_equal();
}

#[test]
fn a_node_whose_records_are_damaged_is_not_overwritten() {
    let mut lab = Lab::copied();
    lab.sh("b", "echo 2 > mode");
    lab.replicas.remove("b");
    fs::write(lab.state("b").join("files/groups/id/index"), [0; 100]).unwrap();
    lab.follow(&mut open()).unwrap();
    assert_eq!(lab.disputed(), ["mode"]);
}

#[test]
fn what_the_first_format_has_stored_opens_whole() {
    let mut lab = Lab::copied();
    let own = first_format::Manifest::from(&*lab.on("b").manifest().read());
    lab.sh("a", "echo 2 > mode; rm time");
    let next = first_format::Manifest::from(&*lab.on("a").manifest().read());
    lab.replicas.remove("b");
    let files = lab.state("b").join("files");
    fs::write(files.join("groups/id/index"), postcard::to_vec(&(1_u16, own)).unwrap()).unwrap();
    // The numbers are those of the steps Unlink and Put.
    let steps =
        [("time", 3_u8), ("mode", 1)].map(|(name, n)| (Name::new(lab.places.app().join(name)), n));
    let journal = postcard::to_vec(&(1_u16, &steps[..], next)).unwrap();
    fs::write(files.join(SWITCHING).join("id.web"), journal).unwrap();
    let script = format!(
        "mkdir -p files/groups/id/stage$app files/kept/web/1.000000-first; echo own > files/kept/web/1.000000-first/key
         cp -p {}/mode files/groups/id/stage$app",
        lab.places.of("a").display()
    );
    lab.sh_in_state("b", &script);
    lab.on("b").store.prune(|_| true).unwrap();
    lab.assert_equal();
    lab.sh_in_state("b", "grep own backups/web/1.000000-first/key");
}

#[test]
fn an_exception_in_a_deleted_directory_stays_and_is_no_conflict() {
    let mut lab = Lab::copied();
    lab.sh("b", "echo x > gone/b.log; echo x > to-file/b.log");
    lab.sh("a", SECOND_STATE);
    for _ in 0..2 {
        lab.follow(&mut open()).unwrap();
        lab.sh("b", "grep x gone/b.log to-file.before-wolfpack-*/b.log; grep 2 to-file");
        assert_eq!(lab.disputed(), [""; 0]);
    }
}

#[test]
fn a_link_in_place_of_a_directory_leads_no_write_elsewhere() {
    let mut lab = Lab::copied();
    let outside = lab.places.0.join("outside");
    fs::create_dir(&outside).unwrap();
    fs::set_permissions(&outside, fs::Permissions::from_mode(0o700)).unwrap();
    lab.sh("a", "echo 2 > gone/z; chmod 777 gone; echo 2 > mode");
    let gone = lab.places.app().join("gone");
    let mut swap = Hook(|is_committed| {
        if is_committed {
            fs::remove_dir_all(&gone)?;
            symlink(&outside, &gone)?;
        }
        Ok(())
    });
    assert!(!lab.follow(&mut swap).unwrap().troubles.is_empty());
    assert_eq!(fs::read_dir(&outside).unwrap().count(), 0);
    assert_eq!(fs::metadata(&outside).unwrap().mode() & 0o777, 0o700);
    lab.sh("b", "grep 2 mode");
}

#[test]
fn a_former_state_comes_back_whole_also_after_a_move() {
    let mut lab = Lab::copied();
    let (first, time_us) = (lab.listing("a"), now_us());
    lab.sh("a", SECOND_STATE);
    lab.follow(&mut open()).unwrap();
    lab.owner = "b";
    lab.follow(&mut open()).unwrap();
    lab.sh("b", "rm -r ./*");
    lab.follow(&mut open()).unwrap();
    assert!(lab.restore(0).unwrap_err().to_string().contains("goes back only"));
    assert!(lab.restore(time_us).unwrap().missed.is_empty());
    lab.follow(&mut open()).unwrap();
    lab.assert_equal();
    // A file that differed only in its time is no change of the history.
    let untimed =
        |listing: &str| listing.lines().filter(|l| !l.starts_with("./time")).collect::<String>();
    assert_eq!(untimed(&lab.listing("b")), untimed(&first));
}

#[test]
fn the_history_gives_way_but_not_what_only_this_node_had() {
    let mut lab = Lab::copied();
    let mut writer = File::options().append(true).open(lab.places.of("b").join("mode")).unwrap();
    let time_us = now_us();
    lab.sh("a", "echo 2 > mode; echo 2 > time");
    lab.follow(&mut open()).unwrap();
    writer.write_all(b"late\n").unwrap();
    let (free, all) = crate::kept::room(lab.state.path()).unwrap();
    let kept = &lab.on("b").store.kept;
    // Other tests may take or free some of the room meanwhile.
    kept.make_room(free - (all / 20).min(1 << 29)).unwrap();
    kept.state_at("web", time_us).unwrap_err();
    assert_eq!(
        lab.sh_in_state("b", "ls files/kept/web; cat backups/web/*$app/*"),
        "since\n1\nlate\n"
    );
}

#[test]
fn a_file_is_offered_when_its_writer_has_closed_it_or_a_copy_is_asked_for() {
    let mut lab = Lab::new("/dev/shm".as_ref());
    lab.sh("a", "printf old > upload");
    let (path, scope) = (lab.places.app().join("upload"), lab.scope.clone());
    let replica = lab.on("a");
    let offered = |replica: &mut Replica| {
        replica.scanner.watch.is_all_dirty = true;
        replica.refresh(&scope, Role::Owner).unwrap();
        replica.manifest().read().get(&path).unwrap().bytes()
    };
    let mut upload = File::create(&path).unwrap();
    upload.write_all(b"half").unwrap();
    assert_eq!(offered(replica), 3);
    replica.scanner.hurry();
    assert_eq!(offered(replica), 4);
    upload.write_all(b"rest").unwrap();
    drop(upload);
    assert_eq!(offered(replica), 8);
}

#[test]
fn an_edit_is_stored_and_offered_alone() {
    let mut lab = Lab::new("/dev/shm".as_ref());
    lab.sh("a", "seq 2000 | xargs touch; sleep 0.1");
    let index = lab.state("a").join("files/groups/id/index");
    let state = lab.on("a").manifest().read().state();
    let before = index.metadata().unwrap().len();
    lab.sh("a", "echo 2 > 1000");
    let offer = lab.source("a", "a").offer(Some(state), Vec::new()).unwrap();
    assert_eq!(offer.entries.len(), 1);
    assert!(index.metadata().unwrap().len() - before < 1000);
}

const PATHS: [&str; 5] = ["x", "y", "d", "d/x", "d/e/x"];

/// The texts of the files at and below a path.
fn texts(top: &Path) -> BTreeSet<String> {
    let all = walkdir::WalkDir::new(top).into_iter().flatten();
    all.filter_map(|entry| fs::read_to_string(entry.path()).ok()).collect()
}

/// Saves a text at a path, or deletes that. Returns the texts that the user has thereby given up.
fn save(top: &Path, path: &str, text: Option<&str>) -> BTreeSet<String> {
    let place = top.join(path);
    let obstacle = place.ancestors().find(|above| above.is_file()).unwrap_or(&place);
    let gone = texts(obstacle);
    if obstacle.is_dir() {
        fs::remove_dir_all(obstacle).unwrap();
    } else if obstacle.exists()
        && (obstacle != place || text.is_none_or(|text| text.ends_with('0')))
    {
        fs::remove_file(obstacle).unwrap();
    }
    if let Some(text) = text {
        fs::create_dir_all(place.with_file_name("")).unwrap();
        fs::write(place, text).unwrap();
    }
    gone
}

proptest! {
    #![proptest_config(Config { cases: 60, rng_seed: RngSeed::Fixed(106), failure_persistence: None, ..Config::default() })]

    /// A version may leave a node only by a user's hand, or because the history expires and the other node had it.
    #[test]
    fn no_saved_version_is_lost(steps in prop::collection::vec((0..9_u8, 0..PATHS.len(), 0..4_usize), 1..30)) {
        let mut lab = Lab::new("/dev/shm".as_ref());
        lab.follow(&mut open()).unwrap();
        let mut saved: BTreeMap<&str, BTreeSet<String>> = [("a", [].into()), ("b", [].into())].into();
        let mut had = saved.clone();
        for (number, (action, path, at)) in steps.into_iter().enumerate() {
            let (places, owner, idle) = (lab.places.clone(), lab.owner, lab.idle());
            let text = format!("version {number} {}", at % 2);
            let mut write = |node: &'static str, text: Option<&str>| {
                let gone = save(&places.of(node), PATHS[path], text);
                let own = saved.get_mut(node).unwrap();
                own.retain(|text| !gone.contains(text));
                own.extend(text.map(Into::into));
            };
            match action {
                0..=2 => write(owner, (at < 3).then_some(&*text)),
                3 => write(idle, (at < 3).then_some(&*text)),
                4 => lab.owner = idle,
                5 => drop(lab.follow_on(Occasion { is_overruled: at == 0, ..ASKED }, &mut open()).unwrap()),
                6 | 7 => {
                    let mut is_written = false;
                    let mut gate = Hook(|is_committed| {
                        if is_committed == (action == 7) && !std::mem::replace(&mut is_written, true) {
                            write(idle, Some(&text));
                        }
                        Ok(())
                    });
                    lab.follow(&mut gate).unwrap();
                }
                _ => drop(lab.cut(at, path % 2 == 0, |_| write(idle, Some(&text)))),
            }
            for (node, all) in &mut saved {
                let in_place = texts(&lab.places.of(node));
                had.get_mut(node).unwrap().extend(in_place.iter().chain(&*all).cloned());
                all.extend(in_place.iter().cloned());
                let found = &in_place | &texts(&lab.state(node));
                prop_assert!(all.is_subset(&found), "{node} lacks {:?}", &*all - &found);
            }
        }
        for _ in 0..2 {
            lab.follow_on(Occasion { is_overruled: true, ..ASKED }, &mut open()).unwrap();
        }
        let set_aside = lab.listing(lab.idle()).contains(".before-wolfpack");
        prop_assert!(set_aside || lab.listing(lab.owner).contains(".before-wolfpack") || lab.listing("a") == lab.listing("b"));
        for (node, other) in [("a", "b"), ("b", "a")] {
            let lasting = &texts(&lab.places.of(node)) | &texts(&lab.state(node).join("backups"));
            let unique = &saved[node] - &had[other];
            let copied = texts(&lab.places.of(other));
            prop_assert!(unique.is_subset(&(&lasting | &copied)), "{node} would drop {:?}", &unique - &lasting);
        }
    }

    #[test]
    fn watches_find_what_a_whole_scan_finds(steps in prop::collection::vec((0..5_u8, 0..PATHS.len(), 0..PATHS.len()), 1..30)) {
        let lab = Lab::new("/dev/shm".as_ref());
        let (top, mut tree) = (lab.places.app(), Tree::new().unwrap());
        for (number, (action, path, other)) in steps.into_iter().enumerate() {
            match action {
                0 | 1 => drop(save(&top, PATHS[path], Some(&number.to_string()))),
                2 => drop(save(&top, PATHS[path], None)),
                3 => drop(fs::rename(top.join(PATHS[path]), top.join(PATHS[other]))),
                _ => drop(fs::set_permissions(top.join(PATHS[path]), fs::Permissions::from_mode(0o770))),
            }
            if other % 2 == 0 {
                prop_assert_eq!(tree.digest(&lab.scope).unwrap(), Tree::new().unwrap().digest(&lab.scope).unwrap());
            }
        }
    }
}
