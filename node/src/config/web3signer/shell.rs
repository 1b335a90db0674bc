//! As much of a shell's syntax as it takes to find a command line in a script. Nothing is run.

/// Looks up a variable.
pub(super) type Lookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Maximum nesting of default values, as in `${A:-${B}}`.
const DEPTH_MAX: usize = 8;

/// The words of each command, without quotes and comments.
pub(super) fn commands(script: &str) -> Vec<Vec<String>> {
    let script = script.replace("\r\n", "\n");
    let mut commands = Vec::new();
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut quote = None;
    let mut characters = script.chars().chain(['\n']).peekable();

    while let Some(character) = characters.next() {
        match (character, quote) {
            ('\\', None | Some('"')) => match characters.next() {
                Some('\n') | None => {}
                Some(escaped) => word.get_or_insert_default().push(escaped),
            },
            (_, Some(open)) if character == open => quote = None,
            ('"' | '\'', None) => {
                quote = Some(character);
                word.get_or_insert_default();
            }
            ('#', None) if word.is_none() => {
                while characters.next_if(|next| *next != '\n').is_some() {}
            }
            (' ' | '\t', None) => words.extend(word.take()),
            // Compose and systemd have no pipes or lists, so within a word these belong to a URL or
            // a list of tags.
            ('|' | '&' | ';', None)
                if word.is_some()
                    && characters.peek().is_some_and(|next| next.is_alphanumeric()) =>
            {
                word.get_or_insert_default().push(character);
            }
            // What follows a redirection is no argument.
            ('\n' | ';' | '&' | '|' | '>', None) => {
                // In `2>file`, the single character before `>` is a file descriptor, not an
                // argument.
                word.take_if(|descriptor| character == '>' && descriptor.len() == 1);
                words.extend(word.take());
                commands.push(std::mem::take(&mut words));
            }
            _ => word.get_or_insert_default().push(character),
        }
    }

    commands.retain(|words| !words.is_empty());
    commands
}

/// Fills in `$A`, `${A}`, `${A:-default}` and Kubernetes' `$(A)`. A variable without a value stays,
/// as `${A}`.
pub(super) fn expanded(text: &str, lookup: Lookup<'_>) -> String {
    expand(text, lookup, 0)
}

fn expand(text: &str, lookup: Lookup<'_>, depth: usize) -> String {
    let name_length = |text: &str| {
        text.find(|c: char| !c.is_ascii_alphanumeric() && c != '_')
            .unwrap_or(text.len())
    };

    let mut output = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('$') {
        output.push_str(before);
        // Compose writes `$$` for a variable that the container's shell fills in.
        let after = after.trim_start_matches('$');
        let (inner, remainder) =
            split_bracketed(after).unwrap_or_else(|| after.split_at(name_length(after)));
        let (name, operator) = inner.split_at(name_length(inner));

        let default = operator
            .trim_start_matches(':')
            .strip_prefix(['-', '='])
            .filter(|_| depth < DEPTH_MAX);
        // As in a shell, an operator with a colon (`:-`) treats an empty value as unset.
        let value = lookup(name).filter(|value| !value.is_empty() || !operator.starts_with(':'));
        let value =
            value.filter(|_| operator.is_empty() || default.is_some() || operator.contains('?'));

        match value.or_else(|| default.map(|default| expand(default, lookup, depth + 1))) {
            Some(value) => output.push_str(&value),
            None if inner.is_empty() => output.push('$'),
            None => output.extend(["${", name, "}"]),
        }
        rest = remainder;
    }

    output + rest
}

/// Splits into the content of the leading brackets and the text after them.
fn split_bracketed(text: &str) -> Option<(&str, &str)> {
    let text = text.strip_prefix(['{', '('])?;
    let mut open_brackets = 1;
    let end = text.find(|character| {
        open_brackets +=
            i32::from(matches!(character, '{' | '(')) - i32::from(matches!(character, '}' | ')'));
        open_brackets == 0
    })?;
    Some((&text[..end], &text[end + 1..]))
}
