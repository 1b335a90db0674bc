//! Breaks text into lines of a limited width.

/// How much deeper the rest of a broken line is indented.
const HANGING_INDENT: usize = 4;

/// Breaks the lines that are too long. The others keep their spacing, so tables stay aligned.
pub fn text(text: &str, width: usize) -> String {
    let fit = |line: &str| {
        if line.chars().count() <= width {
            return line.to_owned();
        }
        let indent = line.chars().take_while(|letter| *letter == ' ').count();
        words(line, indent, indent + HANGING_INDENT, width).join("\n")
    };
    text.split('\n').map(fit).collect::<Vec<_>>().join("\n")
}

/// Fills lines with the words of `text`. A long word, such as a public key, gives up its indent
/// before it is cut.
pub fn words(text: &str, first_indent: usize, indent: usize, width: usize) -> Vec<String> {
    let mut lines: Vec<String> = Vec::new();
    for word in unbroken_parts(text, width) {
        let length = word.chars().count();
        if let Some(line) = lines.last_mut()
            && line.chars().count() + 1 + length <= width
        {
            line.push(' ');
            line.push_str(&word);
            continue;
        }

        let wanted = if lines.is_empty() {
            first_indent
        } else {
            indent
        };
        lines.push(" ".repeat(wanted.min(width - length)) + &word);
    }
    lines
}

/// The words of `text`, none longer than `width`. A command in backticks counts as one word, so
/// that it can be copied.
fn unbroken_parts(text: &str, width: usize) -> Vec<String> {
    let mut parts: Vec<String> = Vec::new();
    for word in text.split_whitespace() {
        let letters: Vec<_> = word.chars().collect();
        if let Some(command) = parts.last_mut()
            && command.matches('`').count() % 2 == 1
            && command.chars().count() + 1 + letters.len() <= width
        {
            command.push(' ');
            command.push_str(word);
        } else {
            parts.extend(
                letters
                    .chunks(width)
                    .map(|part| part.iter().collect::<String>()),
            );
        }
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_commands_and_long_words_stay_whole_where_they_fit() {
        assert_eq!(text("a   b\n\n", 12), "a   b\n\n");
        assert_eq!(text(" so run `a b c`.", 14), " so run\n     `a b c`.");
        assert_eq!(text("key 0x12345678", 12), "key\n  0x12345678");
        assert_eq!(text("éééééééé", 6), "éééééé\n    éé");
    }
}
