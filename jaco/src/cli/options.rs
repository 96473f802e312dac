//! Finds what an unknown option of a command was meant to be: one of its arguments, or another option.

use clap::{Arg, Command};
use jaco_manifest::reading::nearest;

/// Fewer letters begin an option only by chance, as `--to` begins `--token`.
const SHORTEST_BEGINNING: usize = 3;

/// The definition of a command such as `jaco volume move`, with the global options.
pub(super) fn definition_of(path: &str) -> Option<Command> {
    let mut root = super::definition();
    root.build();
    path.split(' ').skip(1).try_fold(&root, |command, name| command.find_subcommand(name)).cloned()
}

/// The arguments of the command as its usage shows them, if the option has the name of one.
pub(super) fn arguments_for(command: &Command, option: &str) -> Option<String> {
    let name = option.strip_prefix("--")?;
    let has_name = |argument: &Arg| {
        let shown = argument.to_string().to_lowercase();
        argument.get_id().as_str() == name || shown.split(['<', '>', '[', ']', '|', '/']).any(|word| word == name)
    };
    let arguments = || command.get_positionals().filter(|argument| !argument.is_hide_set());
    if name.is_empty() || !arguments().any(has_name) {
        return None;
    }
    Some(Vec::from_iter(arguments().map(ToString::to_string)).join(" "))
}

/// The option that was probably meant. The parser's `suggestion` needs only a slight likeness. That suits the few options of a
/// command, but among the global ones it finds something for many a word.
pub(super) fn meant(command: &Command, option: &str, suggestion: Option<String>) -> Option<String> {
    let name = option.strip_prefix("--")?;
    let (global, own): (Vec<&Arg>, Vec<&Arg>) = command
        .get_arguments()
        .filter(|argument| !argument.is_hide_set())
        .partition(|argument| argument.is_global_set());
    let (global, own) = (long_names(&global), long_names(&own));
    if let Some(whole) = completed(name, &own).or_else(|| completed(name, &global)) {
        return Some(format!("--{whole}"));
    }
    suggestion.filter(|suggestion| {
        let known = suggestion.trim_start_matches('-');
        !global.contains(&known) || nearest(name, [known]).is_some()
    })
}

fn long_names<'a>(options: &[&'a Arg]) -> Vec<&'a str> {
    options.iter().copied().filter_map(Arg::get_long_and_visible_aliases).flatten().collect()
}

/// The shortest of the names that have this beginning.
fn completed<'a>(beginning: &str, names: &[&'a str]) -> Option<&'a str> {
    if beginning.len() < SHORTEST_BEGINNING {
        return None;
    }
    names.iter().copied().filter(|name| name.starts_with(beginning)).min_by_key(|name| name.len())
}
