//! ARNs of KMS keys and aliases: `arn:PARTITION:kms:REGION:ACCOUNT:key/ID`.

/// The parts of such an ARN.
#[derive(Debug, Clone, Copy)]
pub(crate) struct KeyArn<'a> {
    partition: &'a str,
    pub(crate) region: &'a str,
    account: &'a str,
    resource: &'a str,
}

impl<'a> KeyArn<'a> {
    /// `None` for an id, the name of an alias, or anything else.
    pub(crate) fn parse(text: &'a str) -> Option<Self> {
        let parts: Vec<&str> = text.splitn(6, ':').collect();
        let ["arn", partition, "kms", region, account, resource] = parts[..] else { return None };
        // The region becomes part of a host name.
        let is_region = !region.is_empty() && region.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        is_region.then_some(Self { partition, region, account, resource })
    }

    /// Whether replicas of the key in other regions hold the same material.
    pub(crate) fn is_multi_region(&self) -> bool {
        self.resource.starts_with("key/mrk-")
    }

    /// The ARN of the replica in a region.
    pub(crate) fn in_region(&self, region: &str) -> String {
        format!("arn:{}:kms:{region}:{}:{}", self.partition, self.account, self.resource)
    }

    /// A name that all replicas of a multi-Region key share; any other text is returned unchanged.
    pub(crate) fn of_any_region(text: &'a str) -> String {
        Self::parse(text).filter(Self::is_multi_region).map_or_else(|| text.to_owned(), |arn| arn.in_region("*"))
    }
}
