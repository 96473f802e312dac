//! Tests archives, restores, seeds and mirrors on real directories.

mod helper;
mod sparse;

use std::path::Path;
use std::process::Command;

use proptest::prelude::*;
use tempfile::TempDir;

use crate::{Entry, EntryKind, Packer, mirror, restore, seed::seed, tarball};

fn shell(root: &TempDir, script: &str) -> String {
    String::from_utf8_lossy(&Command::new("sh").args(["-c", script]).current_dir(root).output().unwrap().stdout)
        .into_owned()
}

fn tree(script: &str) -> TempDir {
    let root = TempDir::new().unwrap();
    shell(&root, script);
    root
}

fn packed(root: &TempDir) -> Vec<u8> {
    let mut bytes = Vec::new();
    tarball::pack(root.path(), &mut bytes).unwrap();
    bytes
}

/// Returns a full description of a tree, as other tools see it.
fn listing(root: &TempDir) -> String {
    shell(root, r"find . -mindepth 1 -printf '%p %y %m %U:%G %n %l %Ts\n' -type f -exec md5sum {} + | sort")
}

#[test]
fn a_restore_brings_back_owners_links_holes_attributes_and_odd_names() {
    let source = tree(
        r"mkdir -m 2750 d; echo 1 >d/a; chown 70:71 d/a; ln d/a b; ln -s /a//./b l; ln -s $(printf '%0200d' 1) long; mkfifo p; truncate -s 2M hole; touch -d 2001-01-01 d $(printf '\377%0200d' 1)",
    );
    let has_attribute =
        rustix::fs::setxattr(source.path().join("hole"), "user.a", b"1\n\0", rustix::fs::XattrFlags::empty()).is_ok();
    let target = tree("echo old >old");
    restore::restore(target.path(), &packed(&source)[..]).unwrap();
    assert_eq!(listing(&target), listing(&source));
    assert!(shell(&target, "stat -c %b hole").trim().parse::<u32>().unwrap() <= 8);
    assert_eq!(crate::entry::attributes(&target.path().join("hole")).unwrap().len(), usize::from(has_attribute));
}

#[test]
fn a_restore_keeps_exact_times_of_any_year() {
    let source = tree("for time in -100000000.25 -0.5 0 1.000000001 10000000000; do touch -d @$time ./$time; done");
    let target = tree("");
    restore::restore(target.path(), &packed(&source)[..]).unwrap();
    let times = |root| shell(root, "stat -c '%n %y' ./*");
    assert_eq!((times(&target), times(&source).lines().count()), (times(&source), 5));
}

#[test]
fn a_restore_keeps_file_capabilities() {
    const NAME: &str = "security.capability";
    let (source, target) = (tree("touch server"), tree(""));
    let net_bind_service = [0x0200_0001_u32, 1 << 10, 0, 0, 0].map(u32::to_le_bytes).concat();
    let flags = rustix::fs::XattrFlags::empty();
    if rustix::fs::setxattr(source.path().join("server"), NAME, &net_bind_service, flags).is_err() {
        return println!("SKIPPED a_restore_keeps_file_capabilities: it needs CAP_SETFCAP");
    }
    restore::restore(target.path(), &packed(&source)[..]).unwrap();
    assert_eq!(crate::entry::attributes(&target.path().join("server")).unwrap(), [(NAME.to_owned(), net_bind_service)]);
}

#[test]
fn restore_interrupted_anywhere_leaves_the_old_content_or_the_new() {
    let (archive, target) = (packed(&tree("echo 1 >a; echo 2 >b")), tree("echo old >a"));
    let before = listing(&target);
    for length in (0..archive.len()).step_by(256) {
        assert!(restore::restore(target.path(), &archive[..length]).is_err(), "{length}");
        assert_eq!(listing(&target), before);
    }
    for (dir, files) in [(restore::UNPACKED, "a b ../old"), (restore::MOVING, "../a b")] {
        let crashed = tree(&format!("mkdir {dir}; cd {dir}; touch {files}"));
        restore::finish(crashed.path()).unwrap();
        assert_eq!(shell(&crashed, "ls -A"), "a\nb\n");
    }
}

#[test]
fn neither_zeros_nor_false_markers_make_a_restore_lose_data() {
    let intact = packed(&tree(&format!("mkdir -p {}/e; touch a b", restore::MOVING)));
    let mut damaged = intact.clone();
    damaged[512..1536].fill(0);
    let target = tree(&format!("touch old; mkdir {}", restore::UNPACKED));
    for wrong in [vec![0; 4096], damaged] {
        assert!(restore::restore(target.path(), &wrong[..]).is_err());
        assert_eq!(shell(&target, "ls -A"), "old\n");
    }
    restore::restore(target.path(), &intact[..]).unwrap();
    assert_eq!(shell(&target, "ls -A"), "a\nb\n");
}

#[test]
fn a_file_is_restored_only_from_the_archive_of_a_file_and_its_directory_stays_private() {
    let target = tree("echo old >file; chmod 700 .");
    for other in ["echo 1 >a", "echo 1 >file; touch more", "ln -s /etc/passwd file"] {
        assert!(restore::restore_file(target.path(), &packed(&tree(other))[..]).is_err(), "{other}");
        assert_eq!(shell(&target, "ls -A; cat file"), "file\nold\n");
    }
    restore::restore_file(target.path(), &packed(&tree("echo new >file; chmod 777 ."))[..]).unwrap();
    assert_eq!(shell(&target, "stat -c %a .; cat file"), "700\nnew\n");
}

#[test]
fn archive_cannot_write_outside_its_directory() {
    let outside = tree("echo 1 >file");
    let before = listing(&outside);
    let link = EntryKind::Link(outside.path().into());
    for (path, kind) in [
        ("l/file", EntryKind::File),
        ("h", EntryKind::HardLink("l/file".into())),
        ("h", EntryKind::HardLink("../x".into())),
        ("", link.clone()),
    ] {
        let mut packer = Packer::new(Vec::new());
        for (path, kind) in [("l", link.clone()), (path, kind)] {
            packer.add(&Entry { path: path.into(), kind, ..Entry::default() }, std::io::empty()).unwrap();
        }
        assert!(tarball::unpack(tree("").path(), &packer.finish().unwrap()[..]).is_err(), "{path}");
    }
    for arguments in ["--transform s,^,../, file", "\"$PWD/file\"", "-C /dev null"] {
        assert!(
            tarball::unpack(tree("").path(), shell(&outside, &format!("tar -cPf - {arguments}")).as_bytes()).is_err()
        );
    }
    assert_eq!(listing(&outside), before);
}

#[test]
fn seed_updates_unmodified_files_and_reports_the_rest() {
    let volume = tree("touch half-written");
    let first =
        packed(&tree("mkdir d; for f in alone changed deleted dropped dropped-changed d/x; do echo 1 >$f; done"));
    let mut seeded = seed(volume.path(), &first[..], None).unwrap();
    shell(&volume, "for f in changed dropped-changed own clash d/own; do echo mine >$f; done; rm deleted");
    let second = packed(&tree("for f in alone changed deleted clash new; do echo 2 >$f; done"));
    for kept in ["changed clash deleted dropped-changed", "changed clash deleted"] {
        seeded = seed(volume.path(), &second[..], Some(seeded)).unwrap();
        assert!(seeded.kept.iter().eq(kept.split(' ')), "{seeded:?}");
        assert_eq!(
            shell(&volume, "grep -r . | LC_ALL=C sort | xargs"),
            "alone:2 changed:mine clash:mine d/own:mine dropped-changed:mine new:2 own:mine\n"
        );
    }
    assert!(!volume.path().join("half-written").exists());
}

#[test]
fn a_restore_whose_daemon_died_while_it_unpacked_is_undone() {
    let crashed = tree("echo old >a; mkdir .jaco-restore-unpacking; echo new >.jaco-restore-unpacking/a");
    restore::finish(crashed.path()).unwrap();
    assert_eq!(shell(&crashed, "ls -A; cat a"), "a\nold\n");
}

/// Seeds a volume, runs a container's script in it, and merges a second seed. Returns the volume and the paths that
/// were kept.
fn merged(first: &str, container: &str, second: &str) -> (TempDir, String) {
    let volume = tree("");
    let seeded = seed(volume.path(), &packed(&tree(first))[..], None).unwrap();
    shell(&volume, container);
    let seeded = seed(volume.path(), &packed(&tree(second))[..], Some(seeded)).unwrap();
    (volume, Vec::from_iter(seeded.kept).join(" "))
}

#[test]
fn a_seed_turns_no_directory_into_a_file_and_writes_through_no_link() {
    let (volume, kept) = merged("mkdir d", "echo mine >d/own", "echo 2 >d");
    assert_eq!((shell(&volume, "cat d/own").as_str(), kept.as_str()), ("mine\n", "d"));
    let (volume, kept) = merged("mkdir d; echo 1 | tee d/a d/b", "mv d own; ln -s own d", "mkdir d; echo 2 >d/a");
    assert_eq!((shell(&volume, "cat own/a own/b").as_str(), kept.as_str()), ("1\n1\n", "d d/a d/b"));
}

#[test]
fn a_seed_brings_new_modes_and_links_and_removes_the_directories_that_it_has_emptied() {
    let first = "echo 1 >run; chmod 644 run; ln -s a l; mkdir -p d/e; touch d/e/f";
    let (volume, kept) = merged(first, "", "echo 1 >run; chmod 755 run; ln -s b l");
    assert_eq!((shell(&volume, "ls -A; stat -c %a run; readlink l").as_str(), kept.as_str()), ("l\nrun\n755\nb\n", ""));
}

#[test]
fn a_file_that_was_kept_is_updated_once_the_container_has_put_it_back() {
    let volume = tree("");
    let [first, second] = ["echo 1 >a", "echo 2 >a"].map(|script| packed(&tree(script)));
    let mut seeded = seed(volume.path(), &first[..], None).unwrap();
    for (written, expected) in [("mine", "mine\n"), ("1", "2\n")] {
        shell(&volume, &format!("echo {written} >a"));
        seeded = seed(volume.path(), &second[..], Some(seeded)).unwrap();
        assert_eq!(shell(&volume, "cat a"), expected);
    }
    assert!(seeded.kept.is_empty());
}

fn sync_pass(sender: &mut mirror::Sender, source: &Path, target: &Path) -> usize {
    let mut changes = Vec::new();
    sender.pass(source, &mut changes).unwrap();
    mirror::receive(target, &changes[..]).unwrap();
    changes.len()
}

#[test]
fn later_pass_sends_only_the_changed_blocks() {
    let (source, target, mut sender) = (tree("head -c 4M /dev/urandom >a"), tree(""), mirror::Sender::default());
    assert!(sync_pass(&mut sender, source.path(), target.path()) > 4 << 20);
    shell(&source, "echo changed | dd of=a seek=3000 conv=notrunc");
    assert!(sync_pass(&mut sender, source.path(), target.path()) < 300_000);
    assert_eq!(listing(&target), listing(&source));
}

#[test]
fn staging_copy_matches_its_source_after_the_last_pass() {
    let source = tree("chmod 700 .; chown 70:70 .; mkdir d; head -c 1M /dev/urandom >d/a; ln d/a b; echo 1 >gone");
    let (staged, mut sender) = (tree(""), mirror::Sender::default());
    sender.pass_into(source.path(), staged.path(), mirror::SyncPass::Live).unwrap();
    shell(&source, "echo x | dd of=d/a bs=1 seek=300000 conv=notrunc; rm gone; echo 2 >d/new");
    sender.pass_into(source.path(), staged.path(), mirror::SyncPass::Last).unwrap();
    assert_eq!(listing(&staged), listing(&source));
    assert!(packed(&staged) == packed(&source));
}

#[test]
fn an_earlier_copy_is_changed_in_place_and_neither_size_nor_time_is_trusted() {
    let source = tree("head -c 3M /dev/urandom >a; cp a b; echo 1 >c; touch -d 2001-01-01 a b c");
    let cached = tree("");
    mirror::Sender::default().pass_into(source.path(), cached.path(), mirror::SyncPass::Last).unwrap();
    let held = std::fs::File::open(cached.path().join("a")).unwrap();
    shell(&source, "echo x | dd of=a bs=1 seek=300000 conv=notrunc; echo 2 >c; touch -d 2001-01-01 a c");
    shell(&cached, "echo rot | dd of=b conv=notrunc; touch -d 2001-01-01 b; mkdir left; touch left/over");
    mirror::Sender::default().pass_into(source.path(), cached.path(), mirror::SyncPass::Last).unwrap();
    assert_eq!(listing(&cached), listing(&source));
    assert_eq!(std::os::unix::fs::MetadataExt::nlink(&held.metadata().unwrap()), 1, "it was made anew");
}

#[test]
fn unwritable_staging_copy_fails_with_the_cause() {
    let (source, place) = (tree("head -c 4M /dev/urandom >a"), tree("touch file"));
    let error =
        mirror::Sender::default().pass_into(source.path(), &place.path().join("file/x"), mirror::SyncPass::Live);
    assert!(error.unwrap_err().to_string().contains("the root is not a directory"));
}

fn command() -> impl Strategy<Value = String> {
    let path = || prop::sample::select(vec!["a", "b", "c", "a/a", "b/c"]);
    let forms = vec![
        "mkdir -p X",
        "echo Y >>X",
        "seq 60000 >X",
        "rm -rf X",
        "mv X Y",
        // Two hard links to one symbolic link arrive as two separate links.
        "[ -L X ] || ln -f X Y",
        "ln -s Y X",
        "truncate -s 600k X",
        "truncate -s 3 X",
        "truncate -s 2100k X",
        "echo Y | dd of=X bs=1 seek=2200000 conv=notrunc",
        "chmod 700 X",
    ];
    (prop::sample::select(forms), path(), path())
        .prop_map(|(form, first, second)| form.replace('X', first).replace('Y', second))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(40))]
    #[test]
    fn mirror_is_exact_after_every_pass(passes in prop::collection::vec(prop::collection::vec(command(), 1..8), 4)) {
        let (source, target, mut sender) = (tree(""), tree(""), mirror::Sender::default());
        let (staged, mut stager, cached) = (tree(""), mirror::Sender::default(), tree(""));
        for commands in passes {
            shell(&source, &commands.join(";"));
            sync_pass(&mut sender, source.path(), target.path());
            stager.pass_into(source.path(), staged.path(), mirror::SyncPass::Live).unwrap();
            mirror::Sender::default().pass_into(source.path(), cached.path(), mirror::SyncPass::Last).unwrap();
            let expected = listing(&source);
            for copy in [&target, &staged, &cached] {
                prop_assert_eq!(&listing(copy), &expected);
            }
        }
    }
}

#[test]
fn holes_and_hard_links_use_no_disk_space() {
    let root = tree("head -c 1M /dev/urandom >file; ln file name; truncate -s 1G holes");
    let usage = crate::disk_usage::measure(root.path()).unwrap();
    assert!((1 << 20..3 << 19).contains(&usage.used_bytes) && usage.free_bytes > 0, "{usage:?}");
}

#[test]
fn two_seeds_differ_in_content_and_modes_but_not_in_owners_or_times() {
    let old = packed(&tree("echo 1 | tee same edited gone run"));
    let new = packed(&tree(
        "echo 1 | tee same run added; echo 2 >edited; chmod +x run; chown 7 same; touch -d 2001-01-01 same",
    ));
    assert_eq!(crate::changed_paths(Some(&old[..]), &new[..]).unwrap(), ["added", "edited", "gone", "run"]);
    assert_eq!(crate::changed_paths(None::<&[u8]>, &packed(&tree(""))[..]).unwrap(), [""; 0]);
}
