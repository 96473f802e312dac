//! Suggests a replacement for an unknown option: a positional argument, or another option.

use clap::{Arg, Command};
use jaco_manifest::reading::nearest;

/// The minimum length of a prefix that is completed to an option. A shorter prefix would match options by accident, as
/// `--to` matches `--token`.
const MIN_PREFIX_LENGTH: usize = 3;

/// Returns the definition of a command such as `jaco volume move`, including the global options.
pub(super) fn definition_of(path: &str) -> Option<Command> {
    let mut root = super::definition();
    root.build();
    path.split(' ').skip(1).try_fold(&root, |command, name| command.find_subcommand(name)).cloned()
}

/// Returns the command's positional arguments as shown in its usage line, if the option is named after one of them.
pub(super) fn arguments_for(command: &Command, option: &str) -> Option<String> {
    let name = option.strip_prefix("--")?;
    let has_name = |argument: &Arg| {
        let rendered = argument.to_string().to_lowercase();
        argument.get_id().as_str() == name || rendered.split(['<', '>', '[', ']', '|', '/']).any(|word| word == name)
    };
    let arguments = || command.get_positionals().filter(|argument| !argument.is_hide_set());
    if name.is_empty() || !arguments().any(has_name) {
        return None;
    }
    Some(Vec::from_iter(arguments().map(ToString::to_string)).join(" "))
}

/// Returns the option that the user probably meant. clap's `suggestion` requires only a slight similarity, which is
/// enough for a command's few local options but yields false matches among the global options.
pub(super) fn suggest(command: &Command, option: &str, suggestion: Option<String>) -> Option<String> {
    let name = option.strip_prefix("--")?;
    let (global, local): (Vec<&Arg>, Vec<&Arg>) = command
        .get_arguments()
        .filter(|argument| !argument.is_hide_set())
        .partition(|argument| argument.is_global_set());
    let (global, local) = (long_names(&global), long_names(&local));
    if let Some(full_name) = complete_prefix(name, &local).or_else(|| complete_prefix(name, &global)) {
        return Some(format!("--{full_name}"));
    }
    suggestion.filter(|suggestion| {
        let suggested_name = suggestion.trim_start_matches('-');
        !global.contains(&suggested_name) || nearest(name, [suggested_name]).is_some()
    })
}

fn long_names<'a>(options: &[&'a Arg]) -> Vec<&'a str> {
    options.iter().copied().filter_map(Arg::get_long_and_visible_aliases).flatten().collect()
}

/// Returns the shortest name that has this prefix.
fn complete_prefix<'a>(prefix: &str, names: &[&'a str]) -> Option<&'a str> {
    if prefix.len() < MIN_PREFIX_LENGTH {
        return None;
    }
    names.iter().copied().filter(|name| name.starts_with(prefix)).min_by_key(|name| name.len())
}
