//! `consigner init` and `cluster init`: the files, clusters that run on them, and the manual's first cluster.

mod files;
mod first_cluster;
mod running;
mod site;
