//! The manual's shell blocks, for the tests that run them. A comment above a block names it, as in
//! `<!-- backup: verify -->`. Names are unique in the manual, so a block can move to another page.

use crate::files::read_tree;
use crate::need::workspace;
use std::sync::LazyLock;

/// The name and the commands of each named block. Those of one page are in their order.
static BLOCKS: LazyLock<Vec<(String, String)>> = LazyLock::new(|| {
    let mut blocks = Vec::new();
    for (path, content) in read_tree(&workspace().join("docs")) {
        if path.extension().is_some_and(|extension| extension == "md") {
            let page = String::from_utf8(content).unwrap();
            blocks.extend(page.split("\n<!-- ").skip(1).filter_map(named_block));
        }
    }
    blocks
});

fn named_block(after_comment_start: &str) -> Option<(String, String)> {
    let (name, rest) = after_comment_start.split_once(" -->\n")?;
    let (commands, _) = rest.strip_prefix("```sh\n")?.split_once("```")?;
    Some((name.to_owned(), commands.to_owned()))
}

/// The commands of the block with this name.
#[track_caller]
pub fn block(name: &str) -> &'static str {
    let Some((_, commands)) = BLOCKS.iter().find(|(known, _)| known == name) else {
        panic!("the manual has no block called {name:?}");
    };
    commands
}

/// The names of all blocks of one job, such as `backup`, in their order.
#[track_caller]
pub fn steps(job: &str) -> Vec<&'static str> {
    let prefix = format!("{job}: ");
    let names = BLOCKS.iter().map(|(name, _)| name.as_str());
    let steps: Vec<_> = names.filter(|name| name.starts_with(&prefix)).collect();
    assert!(!steps.is_empty(), "the manual has no block for {job:?}");
    steps
}
