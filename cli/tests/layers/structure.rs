//! The shape of the source: no import cycles between files, no test doubles in product code, and no
//! `Cluster` below the top layer of `raft`.

use super::{crates, metadata};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

/// The path of a module, with its crate's name first.
type Module = Vec<String>;

/// The code of every module that is not a test, without comments and blank lines.
fn sources() -> BTreeMap<Module, String> {
    let mut sources = BTreeMap::new();
    for (name, package) in crates(&metadata()) {
        let dir = package.manifest_path.with_file_name("src");
        collect(dir.as_std_path(), &[name], &mut sources);
    }
    sources
}

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> {
    std::fs::read_dir(dir)
        .unwrap()
        .map(|entry| entry.unwrap().path())
}

fn stem(path: &Path) -> String {
    path.file_stem().unwrap().to_string_lossy().into_owned()
}

fn collect(dir: &Path, parent: &[String], sources: &mut BTreeMap<Module, String>) {
    for path in entries(dir).filter(|path| !stem(path).ends_with("tests")) {
        let mut module = parent.to_vec();
        module.extend(Some(stem(&path)).filter(|name| name != "mod" && name != "lib"));
        if path.is_dir() {
            collect(&path, &module, sources);
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let text = std::fs::read_to_string(&path).unwrap();
            let lines = text
                .lines()
                .take_while(|line| *line != "mod tests {")
                .map(str::trim);
            let code: Vec<&str> = lines
                .filter(|line| !line.is_empty() && !line.starts_with("//"))
                .collect();
            sources.insert(module, code.join("\n"));
        }
    }
}

/// Every path with `::` in the code; `a::{b, c::d}` gives `a::b` and `a::c::d`.
fn paths(code: &str) -> Vec<String> {
    let mut paths = Vec::new();
    let mut prefixes: Vec<String> = Vec::new();

    for piece in code.split_inclusive(|c: char| !c.is_ascii_alphanumeric() && c != '_' && c != ':')
    {
        let word =
            piece.trim_end_matches(|c: char| !c.is_ascii_alphanumeric() && c != '_' && c != ':');
        let path = format!("{}{word}", prefixes.last().map_or("", String::as_str));
        if piece.ends_with("::{") {
            prefixes.push(path);
            continue;
        }
        if !word.is_empty() && path.contains("::") {
            paths.push(path);
        }
        if piece.ends_with('}') {
            prefixes.pop();
        }
    }

    paths
}

/// The modules that `module` names. What it takes from its parents does not count: they declare it.
fn imports(module: &Module, sources: &BTreeMap<Module, String>) -> BTreeSet<Module> {
    let resolve = |path: String| {
        let mut found = module.clone();
        for segment in path.split("::") {
            let next = match segment {
                "crate" => module[..1].to_vec(),
                "super" => found[..found.len() - 1].to_vec(),
                child => [&found[..], &[child.to_owned()]].concat(),
            };
            if !sources.contains_key(&next) {
                break;
            }
            found = next;
        }
        found
    };

    paths(&sources[module])
        .into_iter()
        .map(resolve)
        .filter(|other| !module.starts_with(other))
        .collect()
}

fn cycles(sources: &BTreeMap<Module, String>) -> BTreeSet<Vec<String>> {
    let edges: BTreeMap<_, _> = sources
        .keys()
        .map(|module| (module, imports(module, sources)))
        .collect();

    let reachable = |from: &Module| {
        let mut seen = BTreeSet::new();
        let mut next: Vec<&Module> = edges[from].iter().collect();
        while let Some(module) = next.pop() {
            if seen.insert(module) {
                next.extend(&edges[module]);
            }
        }
        seen
    };

    let reach: BTreeMap<_, _> = sources
        .keys()
        .map(|module| (module, reachable(module)))
        .collect();
    let cycle = |module: &Module| -> Vec<String> {
        reach[module]
            .iter()
            .filter(|other| reach[**other].contains(module))
            .map(|other| other.join("::"))
            .collect()
    };

    sources
        .keys()
        .map(cycle)
        .filter(|members| !members.is_empty())
        .collect()
}

#[test]
fn a_cycle_is_found_through_every_form_of_import() {
    let files = [
        ("c", "mod a; mod b; mod d;"),
        ("c::a", "use super::{Parent, b::{Other, Thing}};"),
        ("c::b", "fn f() { crate::d::g() }"),
        ("c::d", "use crate::a::First;"),
    ];
    let sources = files
        .map(|(path, code)| {
            (
                path.split("::").map(str::to_owned).collect(),
                code.to_owned(),
            )
        })
        .into();

    assert_eq!(
        cycles(&sources).into_iter().collect::<Vec<_>>(),
        [["c::a", "c::b", "c::d"]]
    );
}

#[test]
fn files_do_not_import_each_other() {
    let cycles = cycles(&sources());
    assert!(
        cycles.is_empty(),
        "move what they share to a file of its own: {cycles:#?}"
    );
}

/// The linker keeps only what is used, so this keeps test doubles out of the programs.
#[test]
fn only_tests_use_test_doubles() {
    let sources = sources();

    // The name, and the modules that define it or export it.
    for (name, owners) in [
        ("testing::", &["keyholder::testing::kms"][..]),
        (
            "SimDisk",
            &[
                "storage",
                "storage::disk",
                "storage::disk::sim",
                "storage::disk::sim::file",
            ],
        ),
    ] {
        let users: Vec<String> = sources
            .iter()
            .filter(|(_, code)| code.contains(name))
            .map(|(module, _)| module.join("::"))
            .collect();
        assert_eq!(users, owners, "{name} is for tests only");
    }
}

/// The modules of `raft` that may name `Cluster`, with their submodules.
const RAFT_TOP_LAYER: &[&str] = &["raft::cluster", "raft::lifecycle", "raft::peer::service"];

fn is_in_top_layer(module: &Module) -> bool {
    (1..=module.len()).any(|length| RAFT_TOP_LAYER.contains(&module[..length].join("::").as_str()))
}

/// The modules of `raft` that import from its top layer, directly or through the crate's exports.
fn reaching_up(sources: &BTreeMap<Module, String>) -> Vec<String> {
    let is_export = |path: &String| {
        let name = path
            .split("::")
            .find(|segment| !["crate", "super"].contains(segment));
        matches!(
            name,
            Some("Cluster" | "Committer" | "Maintenance" | "PeerService")
        )
    };

    sources
        .keys()
        .filter(|module| module[0] == "raft" && module.len() > 1 && !is_in_top_layer(module))
        .filter(|module| {
            imports(module, sources).iter().any(is_in_top_layer)
                || paths(&sources[*module]).iter().any(is_export)
        })
        .map(|module| module.join("::"))
        .collect()
}

#[test]
fn a_use_of_the_cluster_is_found_through_every_form_of_import() {
    let files = [
        ("raft", "pub use cluster::Cluster;"),
        ("raft::cluster", "pub struct Cluster;"),
        ("raft::cluster::parts", "use super::Cluster;"),
        ("raft::a", "use crate::cluster::Cluster;"),
        ("raft::b", "use crate::{Cluster, Member};"),
        ("raft::c", "fn f(parts: &super::cluster::parts::Parts) {}"),
        ("raft::d", "use crate::ClusterOptions; Wrong::Cluster"),
    ];
    let sources = files
        .map(|(path, code)| {
            (
                path.split("::").map(str::to_owned).collect(),
                code.to_owned(),
            )
        })
        .into();

    assert_eq!(reaching_up(&sources), ["raft::a", "raft::b", "raft::c"]);
}

#[test]
fn only_the_top_layer_of_raft_names_the_cluster() {
    let modules = reaching_up(&sources());
    assert!(
        modules.is_empty(),
        "pass these the handles that they need: {modules:#?}"
    );
}

#[test]
fn the_operators_jobs_print_nothing_and_never_run_this_program() {
    let metadata = metadata();
    let crates = crates(&metadata);
    let operator = metadata.workspace_root.join("operator");
    let forbidden = [
        "print!",
        "println!",
        "stdout()",
        "stderr()",
        "logging::",
        "tracing::",
        "current_exe",
        "/proc/self/exe",
    ];

    let mut checked = 0;
    for (module, code) in sources() {
        if crates[&module[0]].manifest_path.starts_with(&operator) {
            checked += 1;
            let found = forbidden.iter().find(|word| code.contains(**word));
            assert_eq!(
                found,
                None,
                "{}: return it to cli, or call the job",
                module.join("::")
            );
        }
    }
    assert!(checked > 0, "the crates have moved");
}
