//! Suggests equivalents for `docker`, `docker compose` and `kubectl` commands and options that `jaco` does not have.

/// Commands of the other tools, with the hint for each.
const COMMANDS: &[(&[&str], &str)] = &[
    (
        &["create", "deploy", "install", "replace", "update", "patch", "edit", "set"],
        "use `jaco apply` to deploy a compose file or update a deployment",
    ),
    (
        &["stack", "compose"],
        "use `jaco apply` to deploy a compose file, `jaco get deployments` to list deployments, and `jaco delete \
         <deployment>` to delete one",
    ),
    (
        &["rm", "remove", "uninstall", "destroy"],
        "use `jaco delete <deployment>` to delete a deployment; its volumes are kept",
    ),
    (
        &["describe", "inspect", "show"],
        "use `jaco get deployment <deployment>` or `jaco get replica <replica>` to show details",
    ),
    (
        &["service", "services", "svc", "container", "containers", "pods", "replicas"],
        "use `jaco get replicas` to list services, images and nodes",
    ),
    (&["deployment", "deployments", "projects"], "use `jaco get deployments` to list deployments"),
    (&["route", "routes", "ingress", "port"], "use `jaco get routes` to list routes"),
    (&["all"], "use `jaco status` for an overview"),
    (
        &["config", "lint", "check"],
        "use `jaco validate` to check the files, `jaco apply --dry-run` to show what would change, or `jaco context \
         list` to list clusters",
    ),
    (&["diff", "plan"], "use `jaco apply --dry-run` to show what would change"),
    (&["build"], "use `jaco apply` to build changed services, or `jaco apply --build` to build all services"),
    (&["pull"], "use `jaco apply --pull` to resolve image tags again and pull newer images"),
    (&["images"], "use `jaco image list` to list images"),
    (&["attach", "log"], "use `jaco logs <deployment>/<service> -f` to follow container logs"),
    (
        &["wait", "watch"],
        "use `jaco apply --wait` to wait until all replicas are running, or `jaco status --watch` to watch for \
         changes",
    ),
    (
        &["undo", "revert"],
        "use `jaco rollback <deployment>` to roll back, `jaco history <deployment>` to list revisions, and `jaco \
         status --watch` to watch progress",
    ),
    (&["info", "cluster-info", "swarm"], "use `jaco cluster status` to show the cluster status"),
    (&["init"], "use `jaco cluster init` to create a cluster on this node"),
    (&["join"], "use `jaco node join` to join this node to a cluster"),
    (&["certificates", "certs"], "use `jaco certificate list` to list certificates"),
    (&["volumes"], "use `jaco volume list` to list volumes"),
    (&["secrets"], "use `jaco secret list` to list secrets"),
    (&["logout"], "use `jaco context remove` to forget a login, or `jaco registry logout` for a registry"),
    (&["nodes"], "use `jaco node list` to list nodes"),
    (&["stats"], "use `jaco top` to show the resource usage of nodes and replicas"),
    (&["cordon"], "use `jaco node cordon <hostname>` to stop scheduling new replicas on a node"),
    (&["drain"], "use `jaco node drain <hostname>` to move all replicas off a node"),
    (&["uncordon"], "use `jaco node uncordon <hostname>` to make a node schedulable again"),
    (&["use", "use-context", "contexts"], "use `jaco context use <name>` to switch clusters"),
    (&["upgrade"], "use `jaco cluster upgrade` to upgrade all nodes, or `jaco self-upgrade` to upgrade this node"),
    (&["completion"], "use `jaco completions <shell>` to print the completion script"),
];

/// Options of the other tools, with the hint for each. The hint is the same for every command.
const OPTIONS: &[(&[&str], &str)] = &[
    (
        &["-n", "--namespace", "-A", "--all-namespaces"],
        "JACO has no namespaces, so a deployment is identified by its name alone",
    ),
    (&["--scale"], "use `jaco scale <deployment>/<service>=<number>` to change the number of replicas"),
    (&["--build"], "only `jaco apply` builds images"),
    (
        &["-p"],
        "only `apply` and `validate` accept -p; other commands take the deployment name as an argument, and \
         `registry login` has --password-stdin",
    ),
    (
        &["--project-name"],
        "the deployment name comes from `deployment:` in jaco.yaml, or else from `name:` in the compose file",
    ),
    (&["-l", "--selector"], "specify a service as deployment/service"),
    (&["-t", "--timestamps"], "use `-o json` to show the timestamp of each line"),
    (&["-R", "--recursive", "-k", "--kustomize"], "specify one file or directory per deployment"),
    (&["--volumes"], "volumes are kept when a deployment is deleted; use `jaco volume remove` to remove them"),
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
pub fn grep_option(command: &str, word: &str) -> Option<&'static str> {
    let advice = "to see the lines around a match, find its timestamp with -t, then pass --since and --until";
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
