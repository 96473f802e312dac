//! Tests that holes cost nothing. The files are so large that a test that read their holes would never finish.

use super::*;

/// Each file is 1 TiB. `many` has more extents than fit in one header.
const FILES: &str = "truncate -s 1T empty many end; echo last >>end
    for n in $(seq 0 39); do echo $n | dd of=many bs=1G seek=$n conv=notrunc; done";

/// Returns the file sizes, and the data at the offsets that [`FILES`] writes to.
fn samples(root: &TempDir) -> String {
    shell(
        root,
        r"stat -c '%n %s' empty many end; tail -c 5 end
        for n in $(seq 0 40); do dd if=many bs=1K skip=${n}M count=1 | tr -d '\0'; done",
    )
}

#[test]
fn an_archive_has_only_the_data_of_a_sparse_file_and_gnu_tar_reads_it() {
    let (source, ours, theirs) = (tree(FILES), tree(""), tree(""));
    let archive = packed(&source);
    assert!(archive.len() < 4 << 20, "{}", archive.len());
    assert!(samples(&source).ends_with("\n38\n39\n"));
    restore::restore(ours.path(), &archive[..]).unwrap();
    assert_eq!(samples(&ours), samples(&source));
    std::fs::write(theirs.path().join("archive"), &archive).unwrap();
    shell(&theirs, "tar -xf archive");
    assert_eq!(samples(&theirs), samples(&source));
    assert!(seed(tree("").path(), &archive[..], None).is_err());
}

#[test]
fn gnu_tar_sparse_entry_is_restored_intact_or_rejected() {
    let (source, target) = (tree(FILES), tree(""));
    let archive = |format: &str| {
        let arguments = ["-cSf", "-", "--format", format, "."];
        Command::new("tar").args(arguments).current_dir(&source).output().unwrap().stdout
    };
    let rejection = restore::restore(target.path(), &archive("pax")[..]).unwrap_err();
    assert!(rejection.to_string().contains("--format=gnu"), "{rejection}");
    restore::restore(target.path(), &archive("gnu")[..]).unwrap();
    assert_eq!(samples(&target), samples(&source));
}

#[test]
fn a_mirror_skips_holes_and_clears_data_that_has_become_a_hole() {
    let (source, staged, mut sender) = (tree(FILES), tree(""), mirror::Sender::default());
    sender.pass_into(source.path(), staged.path(), mirror::SyncPass::Live).unwrap();
    assert_eq!(samples(&staged), samples(&source));
    // The second sender must read what the first one left.
    for (mut sender, kept) in [(sender, "30G"), (mirror::Sender::default(), "20G")] {
        shell(
            &source,
            &format!(
                "truncate -s {kept} many; truncate -s 1T many; echo {kept} | dd of=many bs=1G seek=40 conv=notrunc"
            ),
        );
        sender.pass_into(source.path(), staged.path(), mirror::SyncPass::Last).unwrap();
        assert_eq!(samples(&staged), samples(&source));
    }
}
