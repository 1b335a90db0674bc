//! ARNs of KMS keys and aliases: `arn:PARTITION:kms:REGION:ACCOUNT:key/ID`.

/// The parts of such an ARN.
#[derive(Debug, Clone, Copy)]
pub struct KeyArn<'a> {
    partition: &'a str,
    /// Where the key is.
    pub region: &'a str,
    account: &'a str,
    resource: &'a str,
}

impl<'a> KeyArn<'a> {
    /// `None` for an id, the name of an alias, or anything else.
    #[must_use]
    pub fn parse(text: &'a str) -> Option<Self> {
        let parts: Vec<&str> = text.splitn(6, ':').collect();
        let ["arn", partition, "kms", region, account, resource] = parts[..] else {
            return None;
        };

        // The region becomes part of a host name.
        let is_region = !region.is_empty()
            && region
                .bytes()
                .all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
        is_region.then_some(Self {
            partition,
            region,
            account,
            resource,
        })
    }

    /// Whether replicas of the key in other regions hold the same material.
    #[must_use]
    pub fn is_multi_region(&self) -> bool {
        self.resource.starts_with("key/mrk-")
    }

    /// The ARN of the replica in a region.
    #[must_use]
    pub fn in_region(&self, region: &str) -> String {
        format!(
            "arn:{}:kms:{region}:{}:{}",
            self.partition, self.account, self.resource
        )
    }

    /// Whether it names a key, not an alias.
    #[must_use]
    pub fn is_key(&self) -> bool {
        self.resource
            .strip_prefix("key/")
            .is_some_and(|id| !id.is_empty())
    }

    /// The host name of KMS in its region; `None` if AWS has no such partition, or no region of
    /// that form.
    ///
    /// The region's format is checked strictly: with a region such as `s3-eu-west-1`, the host name
    /// would point to somebody's S3 bucket.
    #[must_use]
    pub fn server_name(&self) -> Option<String> {
        let domain = match self.partition {
            "aws" | "aws-us-gov" => "amazonaws.com",
            "aws-cn" => "amazonaws.com.cn",
            "aws-eusc" => "amazonaws.eu",
            _ => return None,
        };

        let is_word =
            |word: &&str| !word.is_empty() && word.bytes().all(|byte| byte.is_ascii_lowercase());
        let parts: Vec<&str> = self.region.split('-').collect();
        let (number, words) = parts.split_last()?;
        let has_area =
            matches!(words, [area, _] | [area, _, _] if area.len() == 2 || *area == "eusc");

        (has_area && words.iter().all(is_word) && number.parse::<u8>().is_ok())
            .then(|| format!("kms.{}.{domain}", self.region))
    }

    /// A name that all replicas of a multi-Region key share; any other text is returned unchanged.
    #[must_use]
    pub fn region_independent_name(text: &'a str) -> String {
        Self::parse(text)
            .filter(Self::is_multi_region)
            .map_or_else(|| text.to_owned(), |arn| arn.in_region("*"))
    }
}
