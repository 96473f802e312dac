//! Suggests equivalents for `docker`, `docker compose` and `kubectl` commands and options that `jaco` does not have.

/// Commands of the other tools, with the hint for each.
const COMMANDS: &[(&[&str], &str)] = &[
    (
        &["create", "deploy", "install", "replace", "update", "patch", "edit", "set"],
        "`jaco apply` deploys a compose file, and changes what runs by it",
    ),
    (
        &["stack", "compose"],
        "`jaco apply` deploys a compose file, `jaco get deployments` lists them, `jaco delete <deployment>` removes one",
    ),
    (&["rm", "remove", "uninstall", "destroy"], "`jaco delete <deployment>` removes a deployment; its volumes stay"),
    (
        &["describe", "inspect", "show"],
        "`jaco get deployment <deployment>` and `jaco get replica <replica>` tell everything about one",
    ),
    (
        &["service", "services", "svc", "container", "containers", "pods", "replicas"],
        "`jaco get replicas` shows services, images and nodes",
    ),
    (&["deployment", "deployments", "projects"], "`jaco get deployments` lists them"),
    (&["route", "routes", "ingress", "port"], "`jaco get routes` lists them"),
    (&["all"], "`jaco status` shows everything"),
    (
        &["config", "lint", "check"],
        "`jaco validate` checks the files, `jaco apply --dry-run` says what would change, `jaco context list` shows the clusters",
    ),
    (&["diff", "plan"], "`jaco apply --dry-run` says what would change"),
    (&["build"], "`jaco apply` builds what has changed, and `jaco apply --build` everything"),
    (&["pull"], "`jaco apply --pull` takes the images that the tags have now"),
    (&["images"], "`jaco image list` lists them"),
    (&["attach", "log"], "`jaco logs <deployment>/<service> -f` follows what the containers print"),
    (&["wait", "watch"], "`jaco apply --wait` waits until everything runs, `jaco status --watch` shows every change"),
    (
        &["undo", "revert"],
        "`jaco rollback <deployment>` goes back, `jaco history <deployment>` lists where to, `jaco status --watch` follows",
    ),
    (&["info", "cluster-info", "swarm"], "`jaco cluster status` shows the cluster"),
    (&["init"], "`jaco cluster init` makes this node the first of a cluster"),
    (&["join"], "`jaco node join` has this node join a cluster"),
    (&["certificates", "certs"], "`jaco certificate list` lists them"),
    (&["volumes"], "`jaco volume list` lists them"),
    (&["secrets"], "`jaco secret list` lists them"),
    (&["login", "logout"], "`jaco registry login` stores a login for all nodes"),
    (&["nodes"], "`jaco node list` lists them"),
    (&["stats"], "`jaco top` shows what nodes and replicas use"),
    (&["cordon"], "`jaco node cordon <hostname>` keeps new replicas off a node"),
    (&["drain"], "`jaco node drain <hostname>` empties a node"),
    (&["uncordon"], "`jaco node uncordon <hostname>` lets a node take replicas again"),
    (&["use", "use-context", "contexts"], "`jaco context use <name>` chooses a cluster"),
    (&["upgrade"], "`jaco cluster upgrade` installs a release on all nodes, `jaco self-upgrade` on this one"),
    (&["completion"], "`jaco completions <shell>` prints the script"),
];

/// Options of the other tools, with the hint for each. The hint is the same for every command.
const OPTIONS: &[(&[&str], &str)] = &[
    (&["-n", "--namespace", "-A", "--all-namespaces"], "there are no namespaces: a deployment is found by its name"),
    (&["--scale"], "`jaco scale <deployment>/<service>=<number>` changes the number of replicas"),
    (&["--build"], "only `jaco apply` builds images"),
    (
        &["-p"],
        "only `apply` and `validate` take -p; other commands \
         name the deployment, and `registry login` has --password-stdin",
    ),
    (&["--project-name"], "`deployment:` in jaco.yaml names the deployment, or else `name:` in the compose file"),
    (&["-l", "--selector"], "write a service as deployment/service"),
    (&["-t", "--timestamps"], "`-o json` shows the time of each line"),
    (&["-R", "--recursive", "-k", "--kustomize"], "name one file or folder for each deployment"),
    (&["--volumes"], "volumes stay when a deployment is deleted; `jaco volume remove` removes them"),
];

/// Returns the hint for another tool's command.
pub fn command(word: &str) -> Option<&'static str> {
    find(COMMANDS, word)
}

/// Returns the hint for another tool's option. A value after `=` is ignored.
pub fn option(word: &str) -> Option<&'static str> {
    find(OPTIONS, word.split('=').next().unwrap_or(word))
}

/// Returns the hint for grep's context line options.
pub fn option_of_grep(command: &str, word: &str) -> Option<&'static str> {
    let advice = "for the lines around a match, find its time with -t, and give --since and --until";
    (command == "jaco logs" && ["-A", "-B", "-C"].contains(&word)).then_some(advice)
}

fn find(table: &'static [(&'static [&'static str], &'static str)], word: &str) -> Option<&'static str> {
    table.iter().find(|(words, _)| words.contains(&word)).map(|(_, advice)| *advice)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::definition;

    #[test]
    fn advice_names_existing_commands_and_is_only_for_missing_ones() {
        let definition = definition();
        let texts = COMMANDS.iter().chain(OPTIONS).map(|(_, text)| *text);
        let commands: Vec<&str> = texts
            .flat_map(|text| text.split('`').skip(1).step_by(2))
            .filter_map(|part| part.strip_prefix("jaco "))
            .collect();
        assert!(commands.len() > 20);
        for line in commands {
            let mut command = &definition;
            for word in line.split(' ').take_while(|word| !word.starts_with(['<', '-'])) {
                command = command.find_subcommand(word).unwrap_or_else(|| panic!("jaco {line}: no command {word}"));
            }
            for option in line.split(' ').filter_map(|word| word.strip_prefix("--")) {
                let known = command.get_arguments().any(|argument| argument.get_long() == Some(option));
                assert!(known, "jaco {line}: no option --{option}");
            }
        }
        for word in COMMANDS.iter().flat_map(|(words, _)| *words) {
            assert!(definition.find_subcommand(word).is_none(), "{word} is a command of its own");
        }
    }
}
