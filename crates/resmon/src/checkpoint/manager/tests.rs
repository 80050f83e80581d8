//! Tests of the checkpoint life cycle against a real database, with a map in place of the files.

use std::collections::BTreeMap;

use proptest::prelude::*;
use wolfpack_database::Database;
use wolfpack_database::fixtures::{apply_at, cluster, rid};
use wolfpack_types::tree::{Bytes, Transaction, TreeOp, TreeValue};
use wolfpack_types::update::Update;

use super::*;

const ID: CheckpointId = (rid(5), 1);

/// Answers from the database as it is now.
fn ask(db: &Database) -> impl FnMut(&str, &str) -> Result<Option<TreeValue>, String> {
    move |key, name| Ok(db.tree_value(key, name).ok().map(|v| v.value))
}

fn copy(db: &Database) -> Result<Option<Saved>, CheckpointError> {
    read(&mut ask(db), ID)
}

/// One node's monitor: its files, its manager, and what it has held the copies as.
struct Node {
    holds: Vec<String>,
    manager: CheckpointManager,
    files: BTreeMap<String, Vec<u8>>,
    now: Instant,
    said: Vec<CheckpointOutput>,
    /// The next transaction comes about after its refusal.
    late: bool,
}

impl Node {
    fn new() -> Self {
        let (files, said) = (BTreeMap::new(), Vec::new());
        let (manager, holds) = (CheckpointManager::default(), Vec::new());
        Self { holds, manager, files, now: Instant::ZERO, said, late: false }
    }

    /// Carries out everything that is asked for, on this database.
    fn run(&mut self, db: &mut Database) {
        while let Some(output) = self.manager.poll_output() {
            let answer = match output.clone() {
                CheckpointOutput::PutBack { id, path, content } => {
                    if content.is_empty() {
                        self.files.remove(&path);
                    } else {
                        self.files.insert(path, content);
                    }
                    CheckpointInput::PutBack { id, result: Ok(()) }
                }
                CheckpointOutput::Read { id, path } => {
                    let content = Ok(self.files.get(&path).cloned());
                    CheckpointInput::Content { id, content }
                }
                CheckpointOutput::Save { id, transaction } => {
                    let before = copy(db).unwrap();
                    let outcome = apply_at(db, 0, Update::Tree(transaction)).outcome;
                    let mut result = outcome.map(drop).map_err(|e| e.to_string());
                    if std::mem::take(&mut self.late) {
                        result = Err("too late".into());
                    }
                    if result.is_err() {
                        self.manager.handle(self.now, CheckpointInput::Found { id, saved: before });
                    }
                    CheckpointInput::Saved { id, result }
                }
                other => {
                    self.said.push(other);
                    continue;
                }
            };
            self.manager.handle(self.now, answer);
        }
    }

    fn input(&mut self, db: &mut Database, input: CheckpointInput) {
        self.manager.handle(self.now, input);
        self.run(db);
    }

    fn begin(&mut self, db: &mut Database) {
        let (former, run_by) = holders(&mut ask(db), ID.0).unwrap();
        let new = format!("held at update {}", db.seq());
        let taken = apply_at(db, 0, Update::Tree(hold(ID.0, former.as_deref(), &new)));
        taken.outcome.expect("nobody else is about to");
        let newest = run_by.is_some_and(|run_by| self.holds.contains(&run_by));
        self.holds.push(new.clone());
        let files = vec![(ID.1, "/etc/app.conf".to_owned(), copy(db).expect("whole"))];
        let resource = ID.0;
        let begin = CheckpointInput::Begin { resource, holder: new.clone(), newest, files };
        self.input(db, begin);
        let outcome = apply_at(db, 0, Update::Tree(run(ID.0, &new))).outcome;
        outcome.expect("it holds the copies");
    }

    fn write(&mut self, db: &mut Database, content: &[u8]) {
        self.files.insert("/etc/app.conf".into(), content.to_vec());
        self.input(db, CheckpointInput::Changed { id: ID });
    }

    fn wait(&mut self, db: &mut Database, span: Duration) {
        self.now += span;
        self.input(db, CheckpointInput::Deadline);
    }
}

#[test]
fn a_file_travels_with_its_resource() {
    let mut db = cluster(2);
    let (mut a, mut b) = (Node::new(), Node::new());
    a.begin(&mut db);
    assert!(matches!(a.said[..], [CheckpointOutput::Ready { .. }]));
    a.write(&mut db, b"one");
    assert_eq!(copy(&db), Ok(None), "not while it still changes");
    a.wait(&mut db, SETTLE);
    assert_eq!(copy(&db).unwrap().unwrap().content, b"one");
    // What changed last is saved before the resource is offline.
    a.write(&mut db, b"two");
    a.input(&mut db, CheckpointInput::End { resource: ID.0 });
    assert_eq!(a.said.last(), Some(&CheckpointOutput::Ended { resource: ID.0 }));
    b.begin(&mut db);
    assert_eq!(b.files["/etc/app.conf"], b"two");
    // What is removed on one node is removed on the next one.
    b.files.clear();
    b.input(&mut db, CheckpointInput::End { resource: ID.0 });
    a.begin(&mut db);
    assert!(a.files.is_empty());
}

#[test]
fn a_busy_file_is_copied_at_last_and_the_same_content_not_again() {
    let mut db = cluster(1);
    let mut a = Node::new();
    a.begin(&mut db);
    let step = SETTLE / 2;
    let mut waited = Duration::ZERO;
    while copy(&db).unwrap().is_none() {
        a.write(&mut db, b"busy");
        a.wait(&mut db, step);
        waited += step;
        assert!(waited <= SETTLE_MAX + step, "never copied");
    }
    let seq = db.seq();
    a.write(&mut db, b"busy");
    a.wait(&mut db, SETTLE);
    assert_eq!(db.seq(), seq, "nothing new to save");
    // By command nothing is waited for.
    a.files.insert("/etc/app.conf".into(), b"unnoticed".to_vec());
    a.input(&mut db, CheckpointInput::Now { resource: ID.0 });
    assert_eq!(a.said.last(), Some(&CheckpointOutput::Copied { resource: ID.0 }));
    assert_eq!(copy(&db).unwrap().unwrap().content, b"unnoticed");
}

#[test]
fn a_copy_that_comes_about_after_its_refusal_does_not_end_all_copies() {
    let mut db = cluster(2);
    let mut a = Node::new();
    a.begin(&mut db);
    a.late = true;
    a.write(&mut db, b"one");
    a.wait(&mut db, SETTLE);
    assert!(matches!(a.said.last(), Some(CheckpointOutput::Trouble { .. })));
    a.write(&mut db, b"two");
    // Refused, because the cluster has a newer one than was known; that is known now.
    a.wait(&mut db, AGAIN);
    a.wait(&mut db, AGAIN);
    assert_eq!(copy(&db).unwrap().unwrap().content, b"two");
}

#[test]
fn the_node_that_ran_it_last_keeps_its_newer_file() {
    let mut db = cluster(2);
    let (mut a, mut b) = (Node::new(), Node::new());
    a.begin(&mut db);
    a.write(&mut db, b"copied");
    a.wait(&mut db, SETTLE);
    // It fails before this is copied, and is restarted where it was.
    a.write(&mut db, b"newer");
    a.manager = CheckpointManager::default();
    a.begin(&mut db);
    assert_eq!(a.files["/etc/app.conf"], b"newer");
    a.wait(&mut db, SETTLE);
    assert_eq!(copy(&db).unwrap().unwrap().content, b"newer");
    // Another node takes hold, and fails before it runs anything.
    a.write(&mut db, b"newest");
    a.manager = CheckpointManager::default();
    let (former, _) = holders(&mut ask(&db), ID.0).unwrap();
    let taken = apply_at(&mut db, 0, Update::Tree(hold(ID.0, former.as_deref(), "b")));
    taken.outcome.unwrap();
    a.begin(&mut db);
    assert_eq!(a.files["/etc/app.conf"], b"newest");
    a.wait(&mut db, SETTLE);
    // What is lost with a node stays lost: the next one has run without it.
    a.write(&mut db, b"lost");
    a.manager = CheckpointManager::default();
    b.begin(&mut db);
    assert_eq!(b.files["/etc/app.conf"], b"newest");
    b.input(&mut db, CheckpointInput::End { resource: ID.0 });
    a.begin(&mut db);
    assert_eq!(a.files["/etc/app.conf"], b"newest");
}

#[test]
fn a_file_that_is_missing_from_the_start_on_was_not_removed() {
    let mut db = cluster(2);
    let mut a = Node::new();
    a.begin(&mut db);
    a.write(&mut db, b"one");
    a.wait(&mut db, SETTLE);
    a.input(&mut db, CheckpointInput::End { resource: ID.0 });
    // Its file system is not mounted.
    let files = std::mem::take(&mut a.files);
    a.begin(&mut db);
    a.wait(&mut db, SETTLE);
    let Some(CheckpointOutput::Trouble { why, .. }) = a.said.last() else { panic!("{:?}", a.said) };
    assert!(why.contains("mounted"), "{why}");
    a.input(&mut db, CheckpointInput::End { resource: ID.0 });
    assert_eq!(a.said.last(), Some(&CheckpointOutput::Ended { resource: ID.0 }));
    assert_eq!(copy(&db).unwrap().unwrap().content, b"one");
    // What is removed while it is watched is removed everywhere.
    a.files = files;
    a.begin(&mut db);
    a.wait(&mut db, SETTLE);
    a.files.clear();
    a.input(&mut db, CheckpointInput::End { resource: ID.0 });
    assert!(copy(&db).unwrap().unwrap().content.is_empty());
}

#[test]
fn after_a_restore_the_backup_has_the_newest_file() {
    let mut db = cluster(1);
    let mut a = Node::new();
    a.begin(&mut db);
    a.write(&mut db, b"good");
    a.wait(&mut db, SETTLE);
    let mut backup = db.snapshot();
    a.write(&mut db, b"damaged");
    a.wait(&mut db, SETTLE);
    wolfpack_database::backup::forget_runs(&mut backup);
    let mut db = Database::from_snapshot(&backup).unwrap();
    a.begin(&mut db);
    assert_eq!(a.files["/etc/app.conf"], b"good");
}

#[test]
fn paths_keep_their_numbers() {
    let path = |n: u32| format!("/etc/{n}");
    let known = [(1, path(1)), (4, path(4))];
    let (now, gone) = assign(&[path(4), path(5)], &known);
    assert_eq!((now, gone), (vec![(4, path(4)), (5, path(5))], vec![1]));
}

#[test]
fn a_former_owner_that_comes_late_changes_nothing() {
    let mut db = cluster(2);
    let (mut a, mut b) = (Node::new(), Node::new());
    a.begin(&mut db);
    a.write(&mut db, b"first");
    a.wait(&mut db, SETTLE);
    b.begin(&mut db);
    // Before b has saved anything, a is refused already.
    a.write(&mut db, b"late");
    a.wait(&mut db, SETTLE);
    assert_eq!(copy(&db).unwrap().unwrap().content, b"first");
    b.write(&mut db, b"from b");
    b.wait(&mut db, SETTLE);
    // a has not heard that the resource is b's.
    a.write(&mut db, b"late");
    a.wait(&mut db, SETTLE);
    assert!(matches!(a.said.last(), Some(CheckpointOutput::Trouble { .. })));
    assert_eq!(copy(&db).unwrap().unwrap().content, b"from b");
}

#[test]
fn what_cannot_be_put_back_keeps_the_resource_offline() {
    let mut manager = CheckpointManager::default();
    let saved = Some(Saved { generation: 1, content: b"x".to_vec() });
    let files = vec![(1, "/f".to_owned(), saved)];
    let (resource, holder, newest) = (ID.0, String::new(), false);
    manager.handle(Instant::ZERO, CheckpointInput::Begin { resource, holder, newest, files });
    let Some(CheckpointOutput::PutBack { id, .. }) = manager.poll_output() else { panic!("no") };
    let result = Err("no space".to_owned());
    manager.handle(Instant::ZERO, CheckpointInput::PutBack { id, result });
    let Some(CheckpointOutput::Failed { why, .. }) = manager.poll_output() else { panic!("no") };
    assert_eq!(why, "'/f' could not be restored: no space");
    assert_eq!(manager.poll_output(), None);
}

#[test]
fn a_file_that_is_too_large_is_refused_in_words_and_damage_is_seen() {
    let mut db = cluster(1);
    let mut a = Node::new();
    a.begin(&mut db);
    a.write(&mut db, &vec![1; BYTES_MAX + 1]);
    a.wait(&mut db, SETTLE);
    let Some(CheckpointOutput::Trouble { why, .. }) = a.said.last() else { panic!("taken") };
    assert!(why.contains("move the file to a disk of the group"), "{why}");
    a.wait(&mut db, AGAIN);
    a.write(&mut db, &vec![2; 300_000]);
    a.wait(&mut db, AGAIN * 2);
    assert_eq!(copy(&db).unwrap().unwrap().content, vec![2; 300_000]);
    let op = TreeOp::SetValue {
        key: format!("{}/1", key(ID)),
        name: "0001".into(),
        value: TreeValue::Binary(Bytes(vec![3; 131_072])),
    };
    apply_at(&mut db, 0, Update::Tree(Transaction { preconditions: vec![], ops: vec![op] }));
    assert!(matches!(copy(&db), Err(CheckpointError::Damaged { .. })));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn whatever_size_it_has_the_next_owner_reads_what_the_last_one_wrote(
        sizes in proptest::collection::vec(1..1_000_000_usize, 1..4)
    ) {
        let mut db = cluster(2);
        let mut last = None;
        for (n, size) in sizes.into_iter().enumerate() {
            let mut node = Node::new();
            node.begin(&mut db);
            prop_assert_eq!(node.files.get("/etc/app.conf").cloned(), last);
            let content = vec![u8::try_from(n).unwrap(); size];
            node.write(&mut db, &content);
            node.input(&mut db, CheckpointInput::End { resource: ID.0 });
            last = Some(content);
        }
        prop_assert_eq!(copy(&db).unwrap().map(|s| s.content), last);
        // One generation is left.
        prop_assert_eq!(db.tree_key(&key(ID)).unwrap().subkeys.len(), 1);
    }
}
