//! Lists the commands, flags and positional arguments of a program, from its definition in clap.
//!
//! Every spelling is listed in full, so a command or flag may get a new name if the old one stays as an alias. Hidden
//! ones are listed, too: units, packages and other versions call them.

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Arg, ArgAction, Command};

use super::record::Interface;

/// The command line of this program.
pub(crate) fn interface(program: &Command) -> Interface {
    // Only a built command has its global flags, and the positions and numbers of values.
    let mut built = program.clone();
    built.build();
    let mut interface = Interface::default();
    add_command(&mut interface, program, &built, program.get_name());
    interface
}

/// `words` is the command as it is typed, from the program's name on.
fn add_command(interface: &mut Interface, program: &Command, command: &Command, words: &str) {
    interface.offer(words, "command");
    if command.get_name() == "help" {
        return;
    }
    let missing = missing_arguments(program, words);
    if command.is_subcommand_required_set() {
        interface.restrict(words, "have a subcommand", &[words]);
    } else if missing.is_empty() {
        interface.offer(words, "needs no argument");
    }
    for argument in command.get_arguments() {
        let is_required = argument.is_required_set() || missing.contains(&argument.to_string());
        let is_everywhere = argument.is_global_set() || matches!(argument.get_action(), ArgAction::Help);
        let is_inherited = is_everywhere && words != program.get_name();
        for spelling in spellings(argument) {
            let subject = format!("{words} {spelling}");
            for fact in facts(argument, &spelling, is_required) {
                if is_inherited {
                    interface.imply(&subject, &fact);
                } else {
                    interface.offer(&subject, &fact);
                }
            }
            if is_required {
                interface.restrict(&subject, "be given", &[words]);
            }
            if !is_inherited && !argument.get_possible_values().is_empty() {
                interface.restrict(&subject, "have one of its listed values", &[&subject]);
            }
        }
        if !is_inherited {
            add_conflicts(interface, command, argument, words);
        }
    }
    for subcommand in command.get_subcommands() {
        for name in subcommand.get_all_aliases().chain([subcommand.get_name()]) {
            add_command(interface, program, subcommand, &format!("{words} {name}"));
        }
    }
}

/// The arguments that clap misses in the bare command. It has no getter for those that are required on a condition.
fn missing_arguments(program: &Command, words: &str) -> Vec<String> {
    let error = program.clone().try_get_matches_from(words.split(' ')).err();
    let error = error.filter(|error| error.kind() == ErrorKind::MissingRequiredArgument);
    match error.as_ref().and_then(|error| error.get(ContextKind::InvalidArg)) {
        Some(ContextValue::Strings(arguments)) => arguments.clone(),
        _ => Vec::new(),
    }
}

/// The main spelling comes first. A positional argument is spelled by its position: `<1>`.
fn spellings(argument: &Arg) -> Vec<String> {
    let longs = argument.get_long().into_iter().chain(argument.get_all_aliases().unwrap_or_default());
    let shorts = argument.get_short().into_iter().chain(argument.get_all_short_aliases().unwrap_or_default());
    let position = argument.get_index().map(|index| format!("<{index}>"));
    longs.map(|long| format!("--{long}")).chain(shorts.map(|short| format!("-{short}"))).chain(position).collect()
}

fn facts(argument: &Arg, spelling: &str, is_required: bool) -> Vec<String> {
    let count = argument.get_num_args().unwrap();
    let is_repeatable = matches!(argument.get_action(), ArgAction::Append | ArgAction::Count);
    let properties = [
        (!is_required, "optional"),
        (argument.is_global_set(), "for every command"),
        (count.min_values() == 0 && !argument.is_positional(), "takes no value"),
        (count.max_values() > 0, "takes a value"),
        (is_repeatable || count.max_values() > 1, "repeatable"),
        (argument.is_allow_hyphen_values_set(), "takes values that begin with -"),
    ];
    let mut facts: Vec<String> =
        properties.into_iter().filter(|(holds, _)| *holds).map(|(_, fact)| fact.to_owned()).collect();
    for value in argument.get_possible_values() {
        facts.extend(value.get_name_and_aliases().map(|name| format!("accepts {name}")));
    }
    facts.extend(argument.get_value_delimiter().map(|delimiter| format!("splits its value at {delimiter}")));
    facts.extend(argument.get_env().map(|variable| format!("reads {}", variable.display())));
    // Without this a short flag could pass to another flag unnoticed.
    let others = spellings(argument).into_iter().filter(|other| other.starts_with("--") && other != spelling);
    facts.extend(others.map(|other| format!("same as {other}")));
    facts
}

fn add_conflicts(interface: &mut Interface, command: &Command, argument: &Arg, words: &str) {
    for other in command.get_arg_conflicts_with(argument) {
        // Sorted, as it makes no difference which of the two declares the conflict.
        let mut pair = [argument, other].map(|argument| spellings(argument).remove(0));
        pair.sort();
        let [first, second] = pair.each_ref().map(|spelling| format!("{words} {spelling}"));
        interface.restrict(&first, &format!("not be given with {}", pair[1]), &[&first, &second]);
    }
}
