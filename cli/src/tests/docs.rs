//! The manual against the program: generated references, and the commands in its examples.

use crate::Cli;
use crate::access::AccessArgs;
use crate::doctor::catalog::CHECKS;
use clap::{Arg, Args as _, Command, CommandFactory as _};
use consigner_testkit::files::read_tree;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn assert_current(name: &str, text: &str) {
    let page = root().join("docs/reference").join(name);
    if std::env::var_os("CONSIGNER_UPDATE_DOCS").is_some() {
        std::fs::write(&page, text).unwrap();
    }
    let is_current = std::fs::read_to_string(page).unwrap() == text;
    assert!(
        is_current,
        "docs/reference/{name} is outdated; run this test with CONSIGNER_UPDATE_DOCS=1"
    );
}

fn flag_row(arg: &Arg) -> String {
    let value = arg
        .get_value_names()
        .filter(|_| arg.get_action().takes_values())
        .map(|names| names.join(" "));
    let usage: Vec<String> = arg
        .get_long()
        .map(|long| format!("--{long}"))
        .into_iter()
        .chain(value)
        .collect();
    let defaults: Vec<_> = arg
        .get_default_values()
        .iter()
        .map(|value| value.to_string_lossy())
        .collect();
    let mut help = arg.get_help().map(ToString::to_string).unwrap_or_default();
    help.extend(
        arg.get_visible_aliases()
            .into_iter()
            .flatten()
            .map(|alias| format!(" [alias: --{alias}]")),
    );
    let cells = [format!("`{}`", usage.join(" ")), defaults.join(","), help];
    format!(
        "| {} |\n",
        cells.map(|cell| cell.replace('|', "\\|")).join(" | ")
    )
}

fn flag_table(rows: &[String]) -> String {
    format!(
        "\n| flag | default | meaning |\n|---|---|---|\n{}",
        rows.concat()
    )
}

/// The flags of every command that calls a cluster. They stand once, at the head of the page.
fn common_rows() -> Vec<String> {
    let command = AccessArgs::augment_args(Command::default());
    command.get_arguments().map(flag_row).collect()
}

fn describe(command: &Command, path: &str, page: &mut String) {
    writeln!(page, "\n## {path}\n\n{}", command.get_about().unwrap()).unwrap();
    // The flags that `run` has for each setting stand under headings; the reference of settings
    // describes them.
    let is_setting = |arg: &Arg| path == "consigner run" && arg.get_help_heading().is_some();
    let mut rows: Vec<String> = command
        .get_arguments()
        .filter(|arg| !arg.is_hide_set() && !is_setting(arg))
        .map(flag_row)
        .collect();

    let common = common_rows();
    if common.iter().all(|row| rows.contains(row)) {
        rows.retain(|row| !common.contains(row));
        page.push_str("\nIt takes the [common flags](#common-flags).\n");
    }
    if !rows.is_empty() {
        page.push_str(&flag_table(&rows));
    }

    for below in command
        .get_subcommands()
        .filter(|below| !below.is_hide_set())
    {
        describe(below, &format!("{path} {}", below.get_name()), page);
    }
}

#[test]
fn the_reference_of_commands_is_current() {
    let mut page = "# Commands\n\nGenerated from the program. `--help` adds examples.\n".to_owned();
    page.push_str("\n## Common flags\n\nThe commands that call a cluster share these flags.\n");
    page.push_str(&flag_table(&common_rows()));
    describe(&Cli::command(), "consigner", &mut page);
    assert_current("commands.md", &page);
}

#[test]
fn the_reference_of_the_doctor_is_current() {
    let mut page = "# What `consigner doctor` checks\n\nGenerated from the program.\n\n".to_owned();
    page.push_str("| id | group | check | title of a WARN or FAIL |\n|---|---|---|---|\n");
    for check in CHECKS {
        writeln!(
            page,
            "| `{}` | {} | {} | {} |",
            check.id,
            check.group.title(),
            check.title,
            [check.problem]
                .into_iter()
                .chain(check.failure)
                .collect::<Vec<_>>()
                .join(". ")
        )
        .unwrap();
    }
    assert_current("doctor.md", &page);
}

#[test]
fn the_commands_in_the_examples_are_understood() {
    let mut commands = 0;
    for (page, content) in read_tree(&root().join("docs")) {
        if page.extension().is_none_or(|extension| extension != "md") {
            continue;
        }

        let text = String::from_utf8(content)
            .unwrap()
            .replace("\\\n", " ")
            .replace("\"$PCR0\"", &"a0".repeat(48));
        let examples = text
            .split("<!-- example -->\n```sh")
            .skip(1)
            .map(|rest| rest.split_once("```").unwrap().0);
        for line in examples
            .flat_map(str::lines)
            .filter(|line| line.starts_with("consigner "))
        {
            let words = line
                .split_whitespace()
                .take_while(|word| !matches!(*word, "#" | "|" | ">" | "&&"))
                .map(Into::into)
                .collect();
            Cli::read(words).unwrap_or_else(|error| panic!("{}: {line}: {error}", page.display()));
            commands += 1;
        }
    }
    assert!(commands >= 10, "only {commands} commands were found");
}
