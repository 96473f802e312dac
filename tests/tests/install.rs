//! Tests where `make install` puts files, what `make` reports without a suitable compiler, and the example hooks.

#![allow(clippy::unwrap_used, clippy::expect_used, clippy::panic)] // Tests fail by panicking.
#![allow(clippy::print_stderr)] // The test reports which checks cannot run on this machine.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::{Command, Output};

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).parent().unwrap()
}

/// Writes an executable script that prints this text.
fn fake_binary(path: &Path, text: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, format!("#!/bin/sh\necho '{text}'\n")).unwrap();
    fs::set_permissions(path, fs::Permissions::from_mode(0o755)).unwrap();
}

/// Writes stand-ins for `jaco` and `jacod` that generate one man page each, and print a completion script.
fn fake_binaries(directory: &Path) {
    fs::create_dir_all(directory).unwrap();
    for name in ["jaco", "jacod"] {
        let script = format!("#!/bin/sh\nif [ $1 = manual ]; then echo page >$2/{name}.1; else echo {name} $*; fi\n");
        fs::write(directory.join(name), script).unwrap();
        fs::set_permissions(directory.join(name), fs::Permissions::from_mode(0o755)).unwrap();
    }
}

/// The shells and their completion scripts, relative to the prefix.
const COMPLETIONS: [(&str, &str); 3] = [
    ("bash", "share/bash-completion/completions/jaco"),
    ("zsh", "share/zsh/site-functions/_jaco"),
    ("fish", "share/fish/vendor_completions.d/jaco.fish"),
];

fn text_of(output: &Output) -> String {
    format!("{}{}", String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr))
}

/// Collects every file under this directory, by its path on the host.
fn files(dir: &Path, below: &Path, found: &mut BTreeSet<String>) {
    for entry in fs::read_dir(below).unwrap() {
        let path = entry.unwrap().path();
        if path.is_dir() {
            files(dir, &path, found);
        } else {
            found.insert(format!("/{}", path.strip_prefix(dir).unwrap().display()));
        }
    }
}

/// Installs with this prefix, and checks that the systemd units match the installed binaries.
fn install(prefix: &str, libraries: &str) {
    let dir = tempfile::tempdir().unwrap();
    let (built, tree) = (dir.path().join("built"), dir.path().join("tree"));
    fake_binaries(&built);
    let variables =
        [format!("PREFIX={prefix}"), format!("DESTDIR={}", tree.display()), format!("PROGRAMS={}", built.display())];
    let output = Command::new("make").arg("install").args(&variables).current_dir(root()).output().unwrap();
    assert!(output.status.success(), "{}", text_of(&output));

    let mut found = BTreeSet::new();
    files(&tree, &tree, &mut found);
    let units = [
        "jaco.service",
        "jaco.socket",
        "jaco-data-plane@.service",
        "jaco-data-plane.socket",
        "jaco-guard.service",
        "jaco-guard.socket",
        "jaco-network.service",
        "jaco-network.socket",
        "jaco-reboot.service",
        "jaco-reboot.socket",
        "jaco-replication.service",
        "jaco-replication.socket",
        "jaco-upgrade.service",
        "jaco-upgrade.socket",
    ];
    let mut expected: BTreeSet<String> =
        units.iter().map(|unit| format!("{libraries}/systemd/system/{unit}")).collect();
    expected.insert(format!("{libraries}/sysusers.d/jaco.conf"));
    expected.extend(["jaco", "jacod"].map(|fake_binary| format!("{prefix}/bin/{fake_binary}")));
    expected.extend(["jaco", "jacod"].map(|name| format!("{prefix}/share/man/man1/{name}.1.gz")));
    expected.extend(COMPLETIONS.map(|(_, file)| format!("{prefix}/{file}")));
    assert_eq!(
        found, expected,
        "nothing may be in /lib or /bin, which are links on a host, nor replace its configuration"
    );

    let commands = [
        ("jaco.service", "jacod"),
        ("jaco-data-plane@.service", "jacod data-plane"),
        ("jaco-guard.service", "jacod guard --dir /run/jaco/guard"),
        ("jaco-network.service", "jacod network-helper"),
        ("jaco-replication.service", "jacod replication-helper"),
        ("jaco-upgrade.service", "jaco upgrade-helper"),
    ];
    for unit in units.iter().filter(|unit| unit.ends_with(".service") && **unit != "jaco-reboot.service") {
        let (_, command) = commands.iter().find(|(name, _)| name == unit).expect("every service has its command");
        let text = fs::read_to_string(tree.join(&libraries[1..]).join("systemd/system").join(unit)).unwrap();
        let start = text.lines().find_map(|line| line.strip_prefix("ExecStart=")).unwrap();
        assert_eq!(start, format!("{prefix}/bin/{command}"), "{unit}");
    }
    verify(&tree, &units);
}

/// Verifies the units with systemd, if it is installed.
fn verify(tree: &Path, units: &[&str]) {
    let mut command = Command::new("systemd-analyze");
    command.args(["verify", "--man=no", "--recursive-errors=no"]).arg(format!("--root={}", tree.display())).args(units);
    match command.output() {
        Ok(output) => assert!(output.status.success(), "{}", text_of(&output)),
        Err(error) => eprintln!("SKIPPED install::units_are_valid: systemd-analyze: {error}"),
    }
}

#[test]
fn a_package_has_everything_below_usr() {
    install("/usr", "/usr/lib");
}

#[test]
fn an_installation_by_hand_is_below_usr_local() {
    install("/usr/local", "/usr/local/lib");
}

#[test]
fn with_any_prefix_units_are_where_systemd_looks() {
    install("/opt/jaco", "/usr/local/lib");
}

#[test]
fn native_binaries_generate_world_readable_help_and_other_man_pages_stay_unchanged() {
    let directory = tempfile::tempdir().unwrap();
    let [foreign, native, tree] = ["foreign", "native", "tree"].map(|name| directory.path().join(name));
    fake_binaries(&native);
    for name in ["jaco", "jacod"] {
        fake_binary(&foreign.join(name), "wrong architecture");
    }
    let prefix = tree.join("usr/local");
    let pages = prefix.join("share/man/man1");
    fs::create_dir_all(&pages).unwrap();
    fs::write(pages.join("other.1"), "other").unwrap();
    fs::write(pages.join("jaco.1.gz"), "previous version").unwrap();

    let mut command = Command::new("sh");
    command.args(["-c", "umask 077; make install \"$@\"", "sh", "PREFIX=/usr/local"]).current_dir(root());
    for (name, path) in [("DESTDIR", &tree), ("PROGRAMS", &foreign), ("NATIVE", &native)] {
        command.arg(format!("{name}={}", path.display()));
    }
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", text_of(&output));

    let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o777;
    for (shell, file) in COMPLETIONS {
        let path = prefix.join(file);
        assert_eq!(fs::read_to_string(&path).unwrap(), format!("jaco completions {shell}\n"));
        assert_eq!((mode(path.parent().unwrap()), mode(&path)), (0o755, 0o644), "{file}");
    }
    let page = pages.join("jaco.1.gz");
    assert_eq!(text_of(&Command::new("gzip").arg("-dc").arg(&page).output().unwrap()), "page\n");
    assert_eq!(mode(&page), 0o644);
    assert_eq!(fs::read_to_string(pages.join("other.1")).unwrap(), "other");
}

/// Returns the output of `.ci/install build` with only these directories in `PATH`.
fn without_compiler(path: &str) -> String {
    let dir = tempfile::tempdir().unwrap();
    let mut command = Command::new(root().join(".ci/install"));
    command.arg("build").env("PATH", path).env("HOME", dir.path()).env_remove("CARGO");
    let output = command.output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{}", text_of(&output));
    text_of(&output)
}

#[test]
fn a_missing_or_old_compiler_is_reported_with_install_instructions() {
    let dir = tempfile::tempdir().unwrap();
    for tool in ["sh", "bash", "env", "sed", "sort", "head", "dirname"] {
        let found =
            ["/usr/bin", "/bin"].map(|bin_dir| Path::new(bin_dir).join(tool)).into_iter().find(|path| path.exists());
        std::os::unix::fs::symlink(found.unwrap(), dir.path().join(tool)).unwrap();
    }
    let path = dir.path().display().to_string();
    let missing = without_compiler(&path);
    assert!(missing.contains("there is no cargo") && missing.contains("https://sh.rustup.rs"), "{missing}");

    fake_binary(&dir.path().join("cargo"), "cargo 0.66.0");
    let old = without_compiler(&path);
    assert!(old.contains("0.66.0") && old.contains("https://sh.rustup.rs"), "{old}");

    fake_binary(&dir.path().join("rustup"), "");
    assert!(without_compiler(&path).contains("rustup update stable"));
}

/// In a private mount namespace, the helper would not see the network namespaces of containers that start after it.
#[test]
fn the_network_helper_stays_in_the_mount_namespace_of_the_host() {
    let unit = fs::read_to_string(root().join("systemd/jaco-network.service")).unwrap();
    let creates_namespace = |line: &&str| {
        ["Protect", "Private", "ReadOnly", "ReadWrite", "Bind"].iter().any(|start| line.starts_with(start))
    };
    assert_eq!(
        unit.lines().filter(creates_namespace).collect::<Vec<_>>(),
        ["ProtectClock=yes"],
        "only this one needs no mounts"
    );
}

#[test]
fn the_hetzner_hook_passes_its_tests() {
    // -B keeps __pycache__ out of the working tree.
    match Command::new("python3").args(["-B", "tests/hooks/test_hetzner.py"]).current_dir(root()).output() {
        Ok(output) => assert!(output.status.success(), "{}", text_of(&output)),
        Err(error) => eprintln!("SKIPPED install::the_hetzner_hook_passes_its_tests: python3: {error}"),
    }
}
