# The tests of the crate `api` hold this document against the routes, and against every call that they make.
openapi: 3.1.0
info:
  title: Consigner admin API
  version: "1"
  description: |
    The routes that the `consigner` commands call. They are served on the API port, or on `admin.listen`.
    `x-permission` lists operations of the policy. A caller must be allowed at least one of them.

    Requests with an unknown field are refused. Later versions add fields to answers, and an answer may leave out
    those that are not required here. docs/reference/api.md has the status codes, headers and limits.
  license: {name: Apache-2.0, identifier: Apache-2.0}
servers:
  - url: https://localhost:9000
security:
  - certificate: []
  - token: []

paths:
  /reload:
    get:
      summary: How the last reload of the key sources went.
      x-permission: [list-keys, admin.reload]
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {type: object}}}
        default: {$ref: "#/components/responses/Error"}
    post:
      summary: "Read the key sources again, in the background."
      x-permission: [admin.reload]
      responses:
        "202":
          description: Begun.
          content: {application/json: {schema: {type: object}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/status:
    get:
      summary: The status page.
      x-permission: [admin.status]
      responses:
        "200":
          description: Done.
          content: {text/html: {}}
        default: {$ref: "#/components/responses/Error"}

  /admin/explain:
    get:
      summary: The page that explains a duty. It also needs admin.policy-read.
      x-permission: [admin.history-export]
      parameters:
        - {name: pubkey, in: query, required: true, schema: {type: string}, description: The validator.}
        - {name: slot, in: query, schema: {type: integer}, description: The slot.}
        - {name: epoch, in: query, schema: {type: integer}, description: "Instead of a slot; by default the last epoch that has ended."}
      responses:
        "200":
          description: Done.
          content: {text/html: {}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/cluster/status:
    get:
      summary: "The status of each member, as that member reports it."
      x-permission: [admin.status]
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/ClusterStatus"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/cluster/overview:
    get:
      summary: The data that the status page shows.
      x-permission: [admin.status]
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/Overview"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/cluster/init:
    post:
      summary: Form a cluster from nodes that do not belong to one yet.
      x-permission: [admin.cluster]
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/InitCluster"}}}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/ClusterInitialised"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/cluster/members:
    post:
      summary: "Add a node. catch_up_s is 120 by default, and at most 200."
      x-permission: [admin.cluster]
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/NewMember"}}}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/MembershipChange"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/cluster/members/promote:
    post:
      summary: Make learners voters.
      x-permission: [admin.cluster]
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/PromoteMembers"}}}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/MembershipChange"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/cluster/members/remove:
    post:
      summary: Remove a member.
      x-permission: [admin.cluster]
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/MemberId"}}}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/MembershipChange"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/cluster/members/replace:
    post:
      summary: Add a node in place of another.
      x-permission: [admin.cluster]
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/ReplaceMember"}}}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/MembershipChange"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/cluster/members/move:
    post:
      summary: Change a member's peer address.
      x-permission: [admin.cluster]
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/MoveMember"}}}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/MembershipChange"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/cluster/transfer-leader:
    post:
      summary: Hand the leadership to another voter.
      x-permission: [admin.cluster]
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/TransferLeader"}}}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/MembershipChange"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/cluster/accept-restart:
    post:
      summary: Confirm that the disk of a restarted node is current when too few peers can vouch for it. Call the waiting node itself.
      x-permission: [admin.cluster]
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/MemberId"}}}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/RestartAccepted"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/cluster/join-tokens:
    get:
      summary: List the join tokens.
      x-permission: [admin.cluster]
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {type: object, required: [data], properties: {data: {type: array, items: {$ref: "#/components/schemas/JoinTokenEntry"}}}}}}
        default: {$ref: "#/components/responses/Error"}
    post:
      summary: Create a join token.
      x-permission: [admin.cluster]
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/CreateJoinToken"}}}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/NewJoinToken"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/cluster/join-tokens/revoke:
    post:
      summary: Revoke a join token.
      x-permission: [admin.cluster]
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/RevokeToken"}}}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/TokenRevoked"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/cluster/backup:
    get:
      summary: "The content of a backup, not yet encrypted."
      x-permission: [admin.backup]
      responses:
        "200":
          description: Done.
          content: {application/octet-stream: {}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/cluster/resume:
    post:
      summary: "Let a restored or paused cluster sign again, correct its floors, or change its holds."
      x-permission: [admin.cluster]
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/Resume"}}}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/Resumed"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/keyholder:
    get:
      summary: The keyholder of the node that is called.
      x-permission: [admin.status, admin.keys-import, admin.cluster]
      parameters:
        - {name: nonce, in: query, required: true, schema: {type: string}, description: "32 bytes in hexadecimal, which the attestation document repeats."}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/KeyholderReport"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/keyholder/unlock:
    post:
      summary: Give the keyholder a master key.
      x-permission: [admin.cluster]
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/Unlock"}}}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/KeyholderStatus"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/holder:
    post:
      summary: Give an order to this host's holder of threshold keys.
      description: >-
        Only for Consigner's own commands, since an order is safe only together with their checks. No permission of the policy applies:
        the caller's certificate must be from admin-ca, be marked for threshold keys, and be named in keys.threshold.admins. A browser
        gets 403.
      x-permission: []
      requestBody:
        content: {application/json: {schema: {type: object, description: "`Order` of keys/src/keyholder/shares.rs."}}}
      responses:
        "200":
          description: The holder's state after the order.
          content: {application/json: {schema: {type: object, description: "`OrderAnswer` of the same file."}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/holder/holds:
    post:
      summary: Have doppelganger protection hold threshold keys that lack shares, before a repair gives them new ones.
      description: Allowed for the same callers as /admin/v1/holder. A key is not held if the node knows that it has attested in this epoch or the last.
      x-permission: []
      requestBody:
        content: {application/json: {schema: {type: object, required: [data], properties: {data: {type: array, items: {type: string}}}}}}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {type: object}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/holder/keys:
    post:
      summary: List the validators for which this host's holder has ever had an order, deleted ones included.
      description: Allowed for the same callers as /admin/v1/holder.
      x-permission: []
      requestBody:
        content: {application/json: {schema: {type: object, description: "`after` is the last public key of the previous page."}}}
      responses:
        "200":
          description: Up to 1,000 public keys, in ascending order. A shorter page is the last.
          content: {application/json: {schema: {type: object, required: [data], properties: {data: {type: array, items: {type: string}}}}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/holder/own-key:
    post:
      summary: Have this host's holder seal its shares under a new key of its own.
      description: Allowed for the same callers as /admin/v1/holder.
      x-permission: []
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {type: object}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/history/export:
    get:
      summary: A minimal interchange (EIP-3076).
      x-permission: [admin.history-export]
      parameters:
        - {name: pubkeys, in: query, schema: {type: string}, description: "Public keys, comma-separated; all validators if left out."}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/Interchange"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/history/import:
    post:
      summary: Merge an interchange (EIP-3076).
      x-permission: [admin.history-import]
      parameters:
        - {name: allow-future, in: query, schema: {type: boolean}, description: Accept records far ahead of the clock.}
      requestBody:
        content: {application/json: {schema: {type: object, description: An interchange (EIP-3076).}}}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {type: object, required: [data], properties: {data: {type: array, items: {$ref: "#/components/schemas/ImportedHistory"}}}}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/history/recorded:
    get:
      summary: One page of a complete export.
      x-permission: [admin.history-export]
      parameters:
        - {name: after, in: query, schema: {type: integer}, description: "0 for the first page, and then the `next` of the previous page. On the last page, `next` is null."}
        - {name: upto, in: query, schema: {type: integer}, description: "For later pages, the `upto` that the first page returned."}
        - {name: pubkeys, in: query, schema: {type: string}, description: "Public keys, comma-separated; all validators if left out."}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/RecordedPage"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/history/explain:
    get:
      summary: What became of a validator's duties. It also needs admin.policy-read.
      x-permission: [admin.history-export]
      parameters:
        - {name: pubkey, in: query, required: true, schema: {type: string}, description: The validator.}
        - {name: slot, in: query, schema: {type: integer}, description: The slot.}
        - {name: epoch, in: query, schema: {type: integer}, description: "Instead of a slot; by default the last epoch that has ended."}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/DutyReport"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/history/watermarks:
    get:
      summary: "The low watermarks, and the high watermark."
      x-permission: [admin.history-export]
      parameters:
        - {name: pubkeys, in: query, schema: {type: string}, description: "Public keys, comma-separated; all validators if left out."}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/Watermarks"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/history/watermarks/raise:
    post:
      summary: Raise low watermarks.
      x-permission: [admin.history-import]
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/RaiseWatermarks"}}}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/Raised"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/history/watermarks/high:
    post:
      summary: Set the high watermark.
      x-permission: [admin.cluster]
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/SetHighWatermark"}}}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/HighWatermarkChanged"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/history/watermarks/high/clear:
    post:
      summary: Remove the high watermark.
      x-permission: [admin.cluster]
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/ClearHighWatermark"}}}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/HighWatermarkChanged"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/keys:
    get:
      summary: List the cluster's keys.
      x-permission: [admin.keys-list]
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {type: object, required: [data], properties: {data: {type: array, items: {$ref: "#/components/schemas/KeyEntry"}}}}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/keys/idle:
    get:
      summary: The validators that have not attested lately.
      x-permission: [admin.keys-list]
      parameters:
        - {name: epochs, in: query, schema: {type: integer}, description: "For this many epochs; 3 by default."}
        - {name: seconds, in: query, schema: {type: integer}, description: Instead of epochs.}
        - {name: tag, in: query, schema: {type: string}, description: Only the validators of this tag.}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/IdleReport"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/keys/tags:
    get:
      summary: "List the keys of a tag, including those that were deleted."
      x-permission: [admin.keys-list]
      parameters:
        - {name: tag, in: query, required: true, schema: {type: string}, description: Empty for the keys that belong to no tag.}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {type: object, required: [data], properties: {data: {type: array, items: {$ref: "#/components/schemas/PublicKey"}}}}}}
        default: {$ref: "#/components/responses/Error"}
    post:
      summary: Set or remove the tag of keys. Needs rules version 8.
      x-permission: [admin.policy-write]
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/TagKeys"}}}
      responses:
        "200":
          description: "Sent once no node uses the former tags any more. Each status is `tagged`, `unchanged` or `not_found`."
          content: {application/json: {schema: {type: object, required: [data], properties: {data: {type: array, items: {$ref: "#/components/schemas/KeyStatus"}}}}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/keys/import:
    post:
      summary: Import secret keys.
      x-permission: [admin.keys-import]
      parameters:
        - {name: signer_stopped, in: query, schema: {type: boolean}, description: "States that the caller has just stopped the signer that wrote the history. Keys with which that signer signed in this epoch or the last then get no floor."}
        - {name: as_absent, in: query, schema: {type: boolean}, description: "Check the keys of `check` as if the cluster did not have them. This is for threshold keys, where a dishonest member could have put a deleted key back on the cluster's list."}
        - {name: split, in: query, schema: {type: boolean}, description: "The keys of `shared` replace the cluster's whole keys, and no key is added. Only for `keys repair --split`, which has first given every holder its share. Needs rules version 8."}
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/ImportKeys"}}}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {type: object, required: [data], properties: {data: {type: array, items: {$ref: "#/components/schemas/KeyStatus"}}}}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/keys/delete:
    post:
      summary: "Delete keys, as the key manager API does."
      x-permission: [admin.keys-delete]
      parameters:
        - {name: holders_stopped, in: query, schema: {type: boolean}, description: "States that the caller has ordered the holders to stop signing with these keys. Without it, a threshold key gets `error`."}
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/DeleteKeys"}}}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/Deletion"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/keys/rewrap:
    post:
      summary: "Seal some keys under another data key. max is 500 by default, and at most 5,000."
      x-permission: [admin.keys-rewrap]
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/Rewrap"}}}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/Rewrapped"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/keys/data-keys:
    get:
      summary: The sealers and data keys.
      x-permission: [admin.keys-rewrap]
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/DataKeys"}}}
        default: {$ref: "#/components/responses/Error"}
    post:
      summary: Create a data key.
      x-permission: [admin.keys-rewrap]
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/CreateDataKey"}}}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/NewDataKey"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/keys/data-keys/remove:
    post:
      summary: Remove up to 16 data keys.
      x-permission: [admin.keys-rewrap]
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/RemoveDataKeys"}}}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {type: object, required: [data], properties: {data: {type: array, items: {$ref: "#/components/schemas/RemovedDataKey"}}}}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/keys/data-keys/erase:
    post:
      summary: Erase removed data keys from the files of the node that is called. Call every member.
      x-permission: [admin.keys-rewrap]
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {type: object, properties: {}}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/policy:
    get:
      summary: The policy.
      x-permission: [admin.policy-read]
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/CurrentPolicy"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/policy/check:
    post:
      summary: Ask what the policy allows a caller.
      x-permission: [admin.policy-read]
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/CheckPolicy"}}}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/PolicyChecked"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/policy/apply:
    post:
      summary: Replace the policy.
      x-permission: [admin.policy-write]
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/ApplyPolicy"}}}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/PolicyApplied"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/policy/tokens:
    get:
      summary: List the bearer tokens.
      x-permission: [admin.tokens]
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {type: object, required: [data], properties: {data: {type: array, items: {$ref: "#/components/schemas/TokenEntry"}}}}}}
        default: {$ref: "#/components/responses/Error"}
    post:
      summary: Create a bearer token.
      x-permission: [admin.tokens]
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/CreateToken"}}}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/NewToken"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/policy/tokens/revoke:
    post:
      summary: Revoke a bearer token.
      x-permission: [admin.tokens]
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/RevokeToken"}}}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/TokenRevoked"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/audit/anchors:
    get:
      summary: The anchors of the members' audit logs.
      x-permission: [admin.audit]
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {type: object, required: [data], properties: {data: {type: array, items: {$ref: "#/components/schemas/AnchorEntry"}}}}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/archive:
    get:
      summary: The state of the archive.
      x-permission: [admin.status]
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/ArchiveView"}}}
        default: {$ref: "#/components/responses/Error"}

  /admin/v1/archive/backfill:
    post:
      summary: Refill a database that has lost rows. Call the leader.
      x-permission: [admin.cluster]
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/BackfillRequest"}}}
      responses:
        "200":
          description: Done.
          content: {application/json: {schema: {$ref: "#/components/schemas/BackfillReport"}}}
        default: {$ref: "#/components/responses/Error"}

components:
  securitySchemes:
    certificate: {type: mutualTLS}
    token: {type: http, scheme: bearer}

  responses:
    Error:
      description: The call was refused, or has failed.
      content: {application/json: {schema: {$ref: "#/components/schemas/Error"}}}

  schemas:
    Ahead:
      description: A validator with records in the future.
      type: object
      required: [pubkey, epoch, date]
      properties:
        pubkey: {$ref: "#/components/schemas/PublicKey", description: The validator.}
        epoch: {type: integer, description: The greatest epoch that its history names.}
        date: {type: string, description: The date of that epoch.}

    AnchorEntry:
      description: The newest line of a node's audit log that the cluster remembers.
      type: object
      required: [node, public_key, sequence, hash]
      properties:
        node: {type: integer, description: The node that writes the log.}
        public_key: {type: string, description: "The key that signs the log's checkpoints, hexadecimal."}
        sequence: {type: integer, description: The line's number.}
        hash: {type: string, description: "The chain's hash after that line, hexadecimal."}

    ApplyPolicy:
      description: Replaces the policy.
      type: object
      required: [policy]
      properties:
        policy: {type: string, description: The YAML document.}
        dry_run: {type: boolean, description: Only report what would change.}
        replaces: {type: [integer, "null"], description: Refuse unless the policy is still at this version.}

    ArchiveView:
      description: "The state of the archive, as one node sees it."
      type: object
      required: [node, leader, mode, applied_index, outbox]
      properties:
        node: {type: integer, description: The node that answers.}
        cluster_id: {type: [string, "null"], description: "Its cluster."}
        leader: {type: boolean, description: Whether it leads.}
        mode: {type: string, description: "`postgres`, or `embedded`: the segments of each node are the archive."}
        mark:
          anyOf: [{$ref: "#/components/schemas/CursorView"}, {type: "null"}]
          description: "The archive's cursor, as the cluster has committed it."
        applied_index: {type: integer, description: The last log index that this node has applied.}
        outbox:
          $ref: "#/components/schemas/OutboxStatus"
          description: "The rows that wait for export on this node or, with `embedded`, are stored here."
        exporter:
          anyOf: [{$ref: "#/components/schemas/ExporterStatus"}, {type: "null"}]
          description: "This node's exporter; null without a database."

    Attestation:
      description: A signed attestation.
      type: object
      required: [source_epoch, target_epoch]
      properties:
        source_epoch: {type: string, description: Decimal.}
        target_epoch: {type: string, description: Decimal.}
        signing_root: {type: [string, "null"], description: Hexadecimal.}

    BackfillReport:
      description: The result of a backfill.
      type: object
      required: [rows, gaps, baseline]
      properties:
        before:
          anyOf: [{$ref: "#/components/schemas/CursorView"}, {type: "null"}]
          description: "The database's head before; null if it was empty."
        after:
          anyOf: [{$ref: "#/components/schemas/CursorView"}, {type: "null"}]
          description: "Its head now, from which the export continues."
        rows: {type: integer, description: Rows that were written again.}
        gaps:
          type: array
          items: {type: array, items: {type: integer}}
          description: "Log ranges whose rows no node has any more, each as `(after, upto]`."
        baseline: {type: integer, description: Validators whose highest signed slots and epochs were written in place of the rows of a gap.}
        given:
          type: array
          items: {$ref: "#/components/schemas/RecoveredRange"}
          description: "Rows below the cursor that nodes still had; they are included in `rows`."
        unheard:
          type: object
          additionalProperties: {type: string}
          description: "Nodes that supplied no usable rows below the cursor, by id, with the reason. They may still have some."

    BackfillRequest:
      description: Asks the leader to refill the database now.
      type: object
      properties:
        accept_gap: {type: boolean, description: Writes a gap without waiting for members that do not answer.}

    BeaconStatus:
      description: What one node knows of its beacon nodes.
      type: object
      required: [wish, nodes]
      properties:
        wish: {type: string, enum: ["on", "off"], description: Whether its settings ask for doppelganger protection.}
        nodes:
          description: "The beacon nodes of beacon.url; empty if the node's settings turn the protection off."
          type: array
          items:
            type: object
            required: [name, is_usable]
            properties:
              name: {type: string, description: Its URL without the path.}
              is_usable: {type: boolean, description: Whether it can watch held keys.}
              problem: {type: [string, "null"], description: "Why it is not usable. If it is not usable and this is null, it has not been tried yet."}
              other_schedule: {type: [string, "null"], description: How its forks differ from the node's.}

    Block:
      description: A signed block.
      type: object
      required: [slot]
      properties:
        slot: {type: string, description: Decimal.}
        signing_root: {type: [string, "null"], description: Hexadecimal.}

    CertificateEnd:
      description: The expiry of a certificate.
      type: object
      required: [what, not_after]
      properties:
        what: {type: string, description: The listener and the file.}
        not_after: {type: integer, description: Seconds since the Unix epoch.}

    CertificateRow:
      description: A certificate and its expiry.
      type: object
      required: [not_after_ms, owner, what, level]
      properties:
        not_after_ms: {type: integer, description: When it expires.}
        owner: {type: string, description: Whose it is.}
        what: {type: string, description: What it is for.}
        level: {$ref: "#/components/schemas/Level", description: How near its expiry is.}

    CheckPolicy:
      description: Asks whether the policy allows some caller an operation.
      type: object
      required: [as, operation]
      properties:
        as: {type: array, items: {type: string}, description: "The caller's credentials, such as `cn:vc-1` or `token:ID`."}
        key: {type: [string, "null"], description: The validator's public key.}
        operation: {type: string, description: As a policy names it.}

    ClearHighWatermark:
      description: Removes the high watermark.
      type: object
      properties:
        dry_run: {type: boolean, description: Only report what would change.}

    ClientRate:
      description: A client's rate limit.
      type: object
      required: [per_second, burst]
      properties:
        per_second: {type: integer, description: Sustained requests per second.}
        burst: {type: integer, description: Requests at once.}

    ClusterInitialised:
      description: The answer to InitCluster.
      type: object
      required: [cluster_id, members]
      properties:
        cluster_id: {type: string, description: From the configuration of the node that was asked.}
        members: {type: array, items: {type: integer}, description: Node ids.}

    ClusterStatus:
      description: "The status of all members, collected by one node."
      type: object
      required: [node, nodes]
      properties:
        node: {type: integer, description: The node that was asked.}
        nodes: {type: array, items: {$ref: "#/components/schemas/MemberStatus"}, description: Sorted by id.}

    Counts:
      description: Sign requests by their answer.
      type: object
      required: [signed, refused, failed]
      properties:
        signed: {type: integer, description: With a signature.}
        refused: {type: integer, description: "With 4xx: slashable, forbidden, malformed, or for an unknown key."}
        rivals: {type: integer, description: Refused requests whose duty the cluster signed for another request.}
        failed: {type: integer, description: "With 5xx, or still unanswered when the client gave up."}

    CreateDataKey:
      description: Creates a data key.
      type: object
      properties:
        sealer: {type: [string, "null"], description: "Kind of the sealer that wraps it; by default the one in use."}

    CreateJoinToken:
      description: "Creates a token with which one node may join, once."
      type: object
      required: [node]
      properties:
        node: {type: integer, description: The node that may join with it.}
        expires_in_s: {type: integer, description: Its lifetime in seconds.}

    CreateToken:
      description: Creates a bearer token.
      type: object
      required: [name, roles]
      properties:
        name: {type: string, description: Its name in lists and in the audit log.}
        roles: {type: array, items: {type: string}, description: Roles of the policy.}
        expires_in_s: {type: [integer, "null"], description: "Its lifetime in seconds; by default it never expires."}

    CurrentPolicy:
      description: The policy that a node enforces.
      type: object
      required: [version]
      properties:
        version: {type: integer, description: The policy version. Revoking a token raises it too.}
        since: {type: [integer, "null"], description: The version at which the document was applied.}
        policy: {type: [string, "null"], description: "The YAML document, if one was applied."}

    CursorView:
      description: "The archive's cursor, as people and other programs see it."
      type: object
      required: [index, rows, chain]
      properties:
        index: {type: integer, description: All entries up to and including this log index are archived.}
        rows: {type: integer, description: Rows so far.}
        chain: {type: string, description: "The hash chain over them, hexadecimal."}

    DataKeyEntry:
      description: "A data key, as one node sees it."
      type: object
      required: [id, sealer, current, open, keys, waiting_keys]
      properties:
        id: {type: string, description: Hexadecimal.}
        sealer: {type: string, description: Kind of the sealer that wrapped it.}
        current: {type: boolean, description: Whether it is wrapped under that sealer's current master key.}
        open: {type: boolean, description: Whether the node has unwrapped it.}
        keys: {type: integer, description: Validator keys sealed under it.}
        waiting_keys: {type: integer, description: Those of them that the node cannot unseal yet.}
        error: {type: [string, "null"], description: Why the node could not unwrap it.}

    DataKeyHealth:
      description: A data key on one node.
      type: object
      required: [open, current]
      properties:
        open: {type: boolean, description: Whether it is open.}
        current: {type: boolean, description: Whether it is wrapped under the master key in use.}
        error: {type: [string, "null"], description: Why the last attempt to open it failed.}

    DataKeys:
      description: "Sealers and data keys, as one node sees them."
      type: object
      required: [in_use, sealers, data]
      properties:
        in_use: {type: string, description: Kind of the sealer that wraps new data keys there.}
        sealers: {type: array, items: {$ref: "#/components/schemas/SealerEntry"}, description: The sealers configured there.}
        data: {type: array, items: {$ref: "#/components/schemas/DataKeyEntry"}, description: The data keys of the cluster.}

    DeleteKeys:
      description: "Deletes keys. The key manager API takes it too, so unknown fields are ignored."
      type: object
      required: [pubkeys]
      properties:
        pubkeys: {type: array, items: {type: string}, description: Answered in this order.}

    Deletion:
      description: The answer to DeleteKeys.
      type: object
      required: [data, slashing_protection]
      properties:
        data: {type: array, items: {$ref: "#/components/schemas/KeyStatus"}, description: What happened to each key.}
        slashing_protection: {type: string, description: "What they have signed: an EIP-3076 interchange, as text."}

    Description:
      description: A node's keys, certificate, disk and links.
      type: object
      properties:
        not_ready:
          type: [string, "null"]
          description: "Why the process does not serve although its cluster does: for example, keys are being imported or are not open, or it is stopping."
        sealers: {type: array, items: {$ref: "#/components/schemas/SealerHealth"}, description: The sealers that are set up.}
        keys_open: {type: integer, description: Keys of the cluster that are open on this node. It is 0 while the keyholder does not respond.}
        keys_waiting: {type: integer, description: Keys of the cluster that are not open on this node.}
        certificate:
          anyOf: [{$ref: "#/components/schemas/CertificateEnd"}, {type: "null"}]
          description: The certificate that expires first.
        disk: {anyOf: [{$ref: "#/components/schemas/DiskUse"}, {type: "null"}], description: The file system of the data directory.}
        disk_used_percent:
          type: [integer, "null"]
          description: "Its use in percent, as `df` prints it: blocks that are reserved for root count as neither used nor free."
        disk_write_us: {type: [integer, "null"], description: Microseconds that a write to the disk takes.}
        round_trips_us:
          type: object
          additionalProperties: {type: integer}
          description: "The round trip to each other member in microseconds, by node id; lossy links are left out."
        prefers_to_lead: {type: boolean, description: Whether it is a preferred leader.}
        lease_us: {type: [integer, "null"], description: Microseconds of its serving lease.}
        timeouts_us:
          type: object
          additionalProperties: {type: integer}
          description: "How many microseconds it waits for each other member to answer an append or a vote, by node id."
        warnings:
          type: array
          items: {type: string}
          description: "Links that are too long or lossy, and a disk that is too slow, with their figures."
        network: {anyOf: [{$ref: "#/components/schemas/NetworkSpec"}, {type: "null"}], description: The network that it signs for.}
        sealing:
          anyOf: [{$ref: "#/components/schemas/Sealing"}, {type: "null"}]
          description: "Its master key and data keys."
        time:
          anyOf: [{$ref: "#/components/schemas/TimeStatus"}, {type: "null"}]
          description: "The ceiling and the gap rule."
        is_in_contact: {type: [boolean, "null"], description: "Whether it has kept up with a leader within its lease."}
        last_backup_ms: {type: integer, description: When this node last served a backup; absent if it has served none since its start.}
        probes:
          description: The sidecars and balancers that have checked its health in the last 10 s; absent if it cannot tell.
          type: object
          required: [is_early, probers]
          properties:
            is_early: {type: boolean, description: Whether the node has started so recently that some of them may not have found it yet.}
            probers:
              type: array
              items:
                type: object
                required: [id, name, age_ms]
                properties:
                  id: {type: string, description: The value of its header `X-Consigner-Prober`.}
                  name: {type: [string, "null"], description: "Its name and address, if the caller has `admin.policy-read`."}
                  age_ms: {type: integer, description: The time since its last check.}
        other_signers:
          description: Nodes of other clusters with the same keys with which this node has had contact in the last day; absent if there are none.
          type: array
          items:
            type: object
            required: [cluster, node, host, is_running]
            properties:
              cluster: {type: string, description: That node's cluster.}
              node: {type: integer, description: "Its id in that cluster. It is 0 if something listens at the address of a member of the old cluster, but refuses this node and so is not identified."}
              host: {type: string, description: Its name or address.}
              is_running: {type: boolean, description: Whether it has called or answered in the last seconds.}
        holds: {$ref: "#/components/schemas/HoldsStatus", description: The keys that doppelganger protection holds.}
        beacon:
          anyOf: [{$ref: "#/components/schemas/BeaconStatus"}, {type: "null"}]
          description: "Its beacon nodes. A node of version 0.5.0 does not report them."
        holder:
          description: Its shares; only with threshold keys.
          type: object
          required: [keys, open, awaited, holders, dealings, wrong_holders]
          properties:
            keys: {type: integer, description: How many threshold keys the log lists.}
            open: {type: integer, description: How many shares it can sign with.}
            awaited: {type: integer, description: For how many keys it awaits the share of an unfinished import.}
            holders: {type: integer, description: "Among how many holders its shares were dealt; 0 without shares."}
            dealings: {type: integer, description: A checksum that is equal where the shares come from the same imports.}
            waits_to_rejoin: {type: boolean, description: Whether it signs nothing until the others have vouched for its node's disk.}
            wrong_holders: {type: array, items: {type: integer}, description: The members that have lately given it wrong partial signatures.}

    DiskUse:
      description: How full a file system is.
      type: object
      required: [free_bytes, total_bytes]
      properties:
        free_bytes: {type: integer, description: Bytes that this process may still write.}
        total_bytes: {type: integer, description: All bytes.}

    DutyEvent:
      description: Something that happened to the validator or to the cluster.
      type: object
      required: [time_ms, text]
      properties:
        time_ms: {type: integer, description: "When it happened, or began."}
        text: {type: string, description: What happened.}

    DutyOutcome:
      description: How a duty ended.
      type: string
      enum: [signed, refused, failed, not_asked, unknown]

    DutyReport:
      description: What became of a validator's duties in one slot or epoch.
      type: object
      required: [pubkey, epoch, duties, events, unknown]
      properties:
        pubkey: {$ref: "#/components/schemas/PublicKey", description: The validator.}
        epoch: {type: integer, description: "The epoch, or that of the slot."}
        slot: {type: [integer, "null"], description: "The slot, if one was asked for."}
        due_ms: {type: [integer, "null"], description: "When that slot or epoch begins; null if the genesis time is unknown."}
        duties: {type: array, items: {$ref: "#/components/schemas/DutyVerdict"}, description: "The epoch's attestation, then each block and its payload."}
        events: {type: array, items: {$ref: "#/components/schemas/DutyEvent"}, description: "The evidence, oldest first."}
        unknown: {type: array, items: {type: string}, description: "What the cluster cannot know, as sentences."}

    DutyVerdict:
      description: What became of one duty.
      type: object
      required: [duty, outcome, summary]
      properties:
        duty: {type: string, description: "`attestation`, `block` or `payload`."}
        slot: {type: [integer, "null"], description: The slot of a block or a payload.}
        outcome: {$ref: "#/components/schemas/DutyOutcome", description: The answer in one word.}
        time_ms: {type: [integer, "null"], description: "When the request arrived that decides the outcome, if there was one."}
        client: {type: [string, "null"], description: The client that sent that request.}
        node: {type: [integer, "null"], description: The node that received it.}
        summary: {type: string, description: The answer in sentences.}

    Elected:
      description: A leader that took office.
      type: object
      required: [time_ms, term, leader]
      properties:
        time_ms: {type: integer, description: "When this node learned of it, in Unix milliseconds."}
        term: {type: integer, description: Its term.}
        leader: {type: integer, description: Its node id.}

    EncryptedKey:
      description: One key of EncryptedKeys.
      type: object
      required: [pubkey, parcel]
      properties:
        pubkey: {$ref: "#/components/schemas/PublicKey", description: The validator.}
        parcel: {type: string, description: Its secret.}

    EncryptedKeys:
      description: Secrets for one keyholder.
      type: object
      required: [recipient, keys]
      properties:
        recipient: {type: string, description: "The keyholder; a node with another one, or none, answers 421 and changes nothing."}
        keys: {type: array, items: {$ref: "#/components/schemas/EncryptedKey"}, description: Answered in this order.}

    Error:
      description: "Says what is wrong, and what to do."
      type: object
      properties:
        code: {type: integer}
        message: {type: string}
        error: {type: string}
        status: {type: string, description: "Only from /reload, as in Web3Signer."}

    ExportFailure:
      description: A series of failures of one class.
      type: object
      required: [class, reason, since_ms, last_ms, times]
      properties:
        class: {type: string, description: "As in `consigner_archive_errors_total`."}
        reason: {type: string, description: "The details, and what to do."}
        since_ms: {type: integer, description: "The first failure, in Unix milliseconds."}
        last_ms: {type: integer, description: "The latest failure, in Unix milliseconds."}
        times: {type: integer, description: The number of failures in this series.}

    ExporterState:
      description: The state of a node's exporter.
      type: string
      enum: [following, exporting, waiting, paused]

    ExporterStatus:
      description: The exporter's status on one node.
      type: object
      required: [state, database, insecure, lag_entries, lag_seconds]
      properties:
        state: {$ref: "#/components/schemas/ExporterState", description: Its state.}
        reason: {type: [string, "null"], description: "Why it does not export; null while it does."}
        database: {type: string, description: "The database, as `HOST:PORT/NAME`."}
        insecure:
          type: boolean
          description: "Whether the connection is neither encrypted nor verified (`archive.postgres.insecure-no-tls`)."
        head:
          anyOf: [{$ref: "#/components/schemas/CursorView"}, {type: "null"}]
          description: "The database's head when this node last checked; only the leader checks."
        lag_entries: {type: integer, description: Entries of the log that wait for the archive.}
        lag_seconds: {type: integer, description: "How long the oldest of them has waited, by the clock of its proposer."}
        trouble: {anyOf: [{$ref: "#/components/schemas/ExportFailure"}, {type: "null"}], description: The current error.}
        last_trouble: {anyOf: [{$ref: "#/components/schemas/ExportFailure"}, {type: "null"}], description: The last error that has ended.}
        gaps:
          type: array
          items: {type: array, items: {type: integer}}
          description: "Log ranges whose rows the database records as lost, each as `(after, upto]`; only the leader checks."

    Finding:
      description: Something that needs attention.
      type: object
      required: [level, what, why, cure]
      properties:
        level: {$ref: "#/components/schemas/Level", description: How bad it is.}
        what: {type: string, description: "What it is, as a clause."}
        why: {type: string, description: "The cause, as far as it is known."}
        cure: {type: string, description: "What to do; commands stand in backticks."}

    FollowedPeer:
      description: A peer that knows a newer membership.
      type: object
      required: [certificate, id, members]
      properties:
        certificate: {type: string, description: The name in its certificate.}
        id: {type: integer, description: Node id.}
        members: {type: array, items: {type: string}, description: "The names of the members, according to it."}

    HighMark:
      description: The limit for all validators.
      type: object
      required: [epoch, slot]
      properties:
        epoch: {type: string, description: Decimal.}
        slot: {type: string, description: Decimal.}

    HighWatermarkChanged:
      description: The answer to a change of the high watermark.
      type: object
      required: [dry_run]
      properties:
        dry_run: {type: boolean, description: Whether nothing was changed.}
        before: {anyOf: [{$ref: "#/components/schemas/HighMark"}, {type: "null"}], description: Before.}
        after: {anyOf: [{$ref: "#/components/schemas/HighMark"}, {type: "null"}], description: After.}

    HoldsStatus:
      description: Doppelganger protection. While the cluster waits to be resumed, no held keys are reported.
      type: object
      required: [is_on, waiting, overdue, blocked, groups]
      properties:
        is_on: {type: boolean, description: Whether the protection is on.}
        waiting: {type: integer, description: "Keys that wait for a beacon node's evidence, and are not overdue."}
        overdue: {type: integer, description: "Keys that have waited for six epochs or more, or wait because every attestation is ahead of the cluster's clock."}
        blocked: {type: integer, description: "Keys that wait for the operator, because another signer was seen."}
        groups:
          description: "Up to 16 groups of keys that are held together, the most urgent first."
          type: array
          items:
            type: object
            required: [keys, since_epoch, state, why, cure]
            properties:
              keys: {type: integer, description: How many keys it has.}
              since_epoch: {type: integer, description: The epoch in which its hold began.}
              state: {type: string, enum: [waiting, overdue, blocked], description: Which of the three counts above includes its keys.}
              until: {type: [string, "null"], description: "When they start at the earliest, unless they are blocked."}
              why: {type: string, description: Why they are held.}
              cure: {type: string, description: What to do.}

    IdleReason:
      description: "Why a validator has no recent attestation by this cluster, according to its slashing record."
      type: string
      enum: [stopped, never, imported, ahead]

    IdleReport:
      description: The validators that have not attested lately.
      type: object
      required: [epoch, has_clock, idle_epochs, keys, data, waiting]
      properties:
        epoch:
          type: integer
          description: "The present epoch: by the clock, or without one the newest for which this cluster signed an attestation."
        has_clock: {type: boolean, description: Whether the chain's genesis time is known.}
        idle_epochs: {type: integer, description: Whole epochs without an attestation that count as idle.}
        keys: {type: integer, description: Keys that were looked at.}
        data: {type: array, items: {$ref: "#/components/schemas/IdleValidator"}, description: "The idle ones, by public key."}
        waiting:
          type: array
          items: {$ref: "#/components/schemas/IdleValidator"}
          description: "Validators that have not attested here since their history was imported or raised, which was too recently to count them as idle."

    IdleValidator:
      description: One validator without a recent attestation.
      type: object
      required: [pubkey, reason]
      properties:
        pubkey: {$ref: "#/components/schemas/PublicKey", description: The validator.}
        reason: {$ref: "#/components/schemas/IdleReason", description: Why it is listed.}
        last_epoch: {type: [integer, "null"], description: The greatest target epoch of its record.}
        last_time: {type: [string, "null"], description: "When that epoch begins, in UTC; null without a clock."}

    ImportKeys:
      description: Imports secret keys.
      type: object
      required: [keys]
      properties:
        keys: {type: array, items: {$ref: "#/components/schemas/PlainKey"}, description: Answered in this order.}
        encrypted:
          anyOf: [{$ref: "#/components/schemas/EncryptedKeys"}, {type: "null"}]
          description: "In place of `keys`: secrets that only the node's keyholder can read."
        shared:
          type: array
          items: {$ref: "#/components/schemas/PublicKey"}
          description: "In place of `keys`: threshold keys, whose holders have just been given their shares."
        slashing_protection: {type: [string, "null"], description: "What they have signed: an EIP-3076 interchange, as text."}
        accept:
          type: array
          items: {$ref: "#/components/schemas/PublicKey"}
          description: "Keys to import even though they were deleted from this cluster and come without a newer history, or were used by two signers."
        justified_epoch:
          type: [integer, "null"]
          description: "The highest epoch that any beacon node of these keys has justified. If the keys get a floor, this is its source epoch."
        allow_lower_source: {type: boolean, description: Accept a justified epoch below the source of an attestation that the cluster has signed.}
        tag: {type: string, description: "The tag that the keys get. A key that the cluster already has is refused if it has another tag or no tag."}
        check:
          type: array
          items: {$ref: "#/components/schemas/PublicKey"}
          description: "Import nothing; report which of these keys would be refused."

    ImportedHistory:
      description: The result of a history import for one validator.
      type: object
      required: [pubkey, status, message]
      properties:
        pubkey: {type: string, description: The validator.}
        status: {type: string, description: "`merged`, `unchanged` or `error`."}
        slot: {type: [string, "null"], description: "The greatest block slot that the file has, decimal."}
        source_epoch: {type: [string, "null"], description: "The greatest source epoch, likewise."}
        target_epoch: {type: [string, "null"], description: "The greatest target epoch, likewise."}
        message: {type: string, description: Details.}
        two_signers: {type: boolean, description: Whether the records prove that two signers ran with this key.}

    InitCluster:
      description: Makes a cluster out of configured nodes.
      type: object
      required: [members]
      properties:
        members: {type: array, items: {$ref: "#/components/schemas/InitMember"}, description: The node that is asked must be among them.}

    InitMember:
      description: A member of a new cluster.
      type: object
      required: [id, name, peer_addr]
      properties:
        id: {type: integer, description: Node id.}
        name: {type: string, description: Common name of its peer certificate.}
        peer_addr: {type: string, description: "`host:port` of its peer listener."}
        api_url: {type: string, description: "`https://host:port`, or empty if no client should be redirected to it."}

    Interchange:
      description: An interchange file as it is written.
      type: object
      required: [metadata, data]
      properties:
        metadata: {type: object, description: "Format version and chain, carried as they are."}
        data: {type: array, items: {$ref: "#/components/schemas/Validator"}, description: By public key.}

    JoinTokenEntry:
      description: "A join token of the cluster, without its secret."
      type: object
      required: [id, node, created_ms, expires_ms, expired]
      properties:
        id: {type: string, description: Its public part.}
        node: {type: integer, description: The node that may join with it.}
        created_ms: {type: integer, description: Unix time in milliseconds.}
        expires_ms: {type: integer, description: Unix time in milliseconds.}
        expired: {type: boolean, description: By the clock of the node that answers.}

    KeyEntry:
      description: A validator key of the cluster.
      type: object
      required: [pubkey, data_key, open]
      properties:
        pubkey: {$ref: "#/components/schemas/PublicKey", description: The validator.}
        data_key: {type: string, description: Id of the data key that it is sealed under.}
        sealer: {type: [string, "null"], description: Kind of the sealer that wrapped that data key.}
        open: {type: boolean, description: Whether the node that answers has unsealed it.}
        shared: {type: boolean, description: "True for a threshold key, whose `data_key` is empty."}
        sources:
          type: string
          enum: [offered, leaving, withheld, absent]
          description: >-
            Whether the key sources have it. A key that is `leaving` has left some of its sources, and one that is `withheld` has left all
            and signs nothing. Left out in a cluster that follows no source.
        hold:
          type: string
          enum: [waiting, blocked, seen]
          description: >-
            Set while doppelganger protection holds it. A key that is `seen` was live with another signer, and one that is `blocked` is held
            together with such a key.
        tag: {type: string, description: "The tag that is stored with the key. The policy may also list the key under other tags."}

    KeyStatus:
      description: What happened to one key of an import or a deletion.
      type: object
      required: [status]
      properties:
        pubkey: {type: [string, "null"], description: "The validator; only an import through the admin API names it."}
        status:
          type: string
          description: "As in the key manager API: `imported`, `duplicate`, `deleted`, `not_active`, `not_found` or `error`."
        message: {type: [string, "null"], description: Details.}

    KeyholderIdentity:
      description: "The public keys of a keyholder, which are new at each start."
      type: object
      required: [tls_key, recipient, node_key, settings]
      properties:
        tls_key: {type: string, description: SHA-256 of its TLS key.}
        recipient: {type: string, description: What secrets are encrypted to.}
        node_key: {type: string, description: SHA-256 of the TLS key of its node.}
        settings: {type: string, description: "SHA-256 of its settings, which name its master key."}
        document: {type: [string, "null"], description: "An enclave's attestation document, in Base64."}

    KeyholderReport:
      description: "A node's keyholder, according to that node. Only an attestation document proves anything."
      type: object
      required: [node, configured]
      properties:
        node: {type: integer, description: The node that answers.}
        configured: {type: boolean, description: Whether it is configured to have a keyholder.}
        holds_shares: {type: boolean, description: True if the node takes only threshold keys.}
        error: {type: [string, "null"], description: Why the keyholder does not answer.}
        identity: {anyOf: [{$ref: "#/components/schemas/KeyholderIdentity"}, {type: "null"}], description: "Who it is, if it answers."}
        status: {anyOf: [{$ref: "#/components/schemas/KeyholderStatus"}, {type: "null"}], description: "How it is doing, if it answers."}

    KeyholderStatus:
      description: "How a keyholder is doing. Master keys are named by their fingerprints, in hexadecimal."
      type: object
      required: [keys, closed_keys, memory_locked, landlock, master_keys, needed_master_keys, node_has_master_key]
      properties:
        keys: {type: integer, description: Keys that it holds.}
        closed_keys: {type: integer, description: Keys of the cluster that it does not hold.}
        why_closed: {type: [string, "null"], description: Why those are closed.}
        memory_locked: {type: boolean, description: Whether its keys are all in locked memory.}
        landlock: {type: boolean, description: "Whether the kernel enforces Landlock; seccomp is always on."}
        master_keys: {type: array, items: {type: string}, description: The master keys that it has.}
        own_master_key: {type: [string, "null"], description: The one among them that it was started or built with.}
        needed_master_keys: {type: array, items: {type: string}, description: Those that the cluster's data keys are wrapped under.}
        node_has_master_key: {type: boolean, description: Whether the node's configuration names a key file or a passphrase file.}

    Level:
      description: "How much something matters; greater is worse."
      type: string
      enum: [ok, notice, warning, critical]

    Marks:
      description: Low watermarks of one validator.
      type: object
      properties:
        slot: {type: [string, "null"], description: "Greatest block slot, decimal."}
        source_epoch: {type: [string, "null"], description: "Greatest source epoch, decimal."}
        target_epoch: {type: [string, "null"], description: "Greatest target epoch, decimal."}

    Member:
      description: "A member of the cluster as it advertises itself to the others; part of the replicated membership."
      type: object
      required: [name, peer_addr, api_url]
      properties:
        name: {type: string, description: Name in the node's certificate (common name).}
        peer_addr: {type: string, description: "Where the other nodes reach it, `host:port`."}
        api_url:
          type: string
          description: "Where clients reach it, `https://host:port`, without a trailing slash; empty if it must not be redirected to."
        incarnation:
          type: string
          description: "The admitted incarnation of its disk, 32 hexadecimal digits; empty in older memberships. Omitted from the encoding when empty, so that old entries keep their bytes."

    MemberId:
      description: A request about one member.
      type: object
      required: [id]
      properties:
        id: {type: integer, description: Node id.}

    MemberIds:
      description: "One node id, or several that are promoted in one step."
      anyOf: [{type: integer}, {type: array, items: {type: integer}}]

    MemberRow:
      description: "One member; one that does not answer has no figures."
      type: object
      required: [id, name, votes]
      properties:
        id: {type: integer, description: Node id.}
        name: {type: string, description: Its name.}
        host: {type: [string, "null"], description: "The name or address at which the other members reach it, if the answering node knows it."}
        votes: {type: boolean, description: Whether it has a vote.}
        role: {anyOf: [{$ref: "#/components/schemas/Role"}, {type: "null"}], description: null if it does not answer.}
        trouble: {type: [string, "null"], description: "Why it does not sign; null while it does."}
        lag: {type: [integer, "null"], description: Committed entries that it has not applied.}
        started_ms: {type: [integer, "null"], description: "When its process started; null if the member does not answer."}
        hour:
          anyOf: [{$ref: "#/components/schemas/Counts"}, {type: "null"}]
          description: "What it answered in the last hour; null if the member does not answer."

    MemberRows:
      description: "A member's answer when asked for rows that this node lacks, with exactly one of these fields."
      type: object
      properties:
        since: {type: integer}
        silent: {type: string}
        contradicts: {type: integer}

    MemberStatus:
      description: "What one member reports, or why it could not be asked."
      type: object
      required: [id]
      properties:
        id: {type: integer, description: Node id.}
        status: {anyOf: [{$ref: "#/components/schemas/NodeStatus"}, {type: "null"}], description: Its report.}
        error: {type: [string, "null"], description: Why there is none.}

    MembershipChange:
      description: The membership after a change.
      type: object
      required: [voters, learners, leader, warnings]
      properties:
        voters: {type: array, items: {type: integer}, description: The voters.}
        learners: {type: array, items: {type: integer}, description: The members that receive the log without a vote.}
        leader: {type: integer, description: "The leader; 0 if there is none yet."}
        warnings: {type: array, items: {type: string}, description: Warnings for the operator.}

    Minute:
      description: "The sign requests of one minute, on all members that remember it."
      type: object
      required: [time_ms, counts, complete]
      properties:
        time_ms: {type: integer, description: Its start.}
        counts: {$ref: "#/components/schemas/Counts", description: The requests.}
        complete: {type: boolean, description: Whether every member's counts are in it.}

    MoveMember:
      description: Changes the address of a member.
      type: object
      required: [id, peer_addr]
      properties:
        id: {type: integer, description: Node id.}
        peer_addr: {type: string, description: "The new `host:port` of its peer listener."}

    NetworkSpec:
      description: "A network as exchanged between nodes and stored on disk. Uses string keys, since versions may know different ones."
      type: object
      required: [name, values, forks]
      properties:
        name: {type: string, description: "Display name; not compared between specs."}
        values:
          type: object
          additionalProperties: {type: string}
          description: "The chain's constants, by their key in the configuration or network file."
        forks:
          type: object
          additionalProperties: {type: array, items: {type: [string, integer]}}
          description: Version and first epoch of each scheduled fork.

    NewDataKey:
      description: The answer to CreateDataKey.
      type: object
      required: [id]
      properties:
        id: {type: string, description: Hexadecimal.}

    NewJoinToken:
      description: The answer to CreateJoinToken.
      type: object
      required: [id, node, token, expires_ms]
      properties:
        id: {type: string, description: Its public part.}
        node: {type: integer, description: The node that may join with it.}
        token: {type: string, description: "The token itself, which is never shown again."}
        expires_ms: {type: integer, description: Unix time in milliseconds.}

    NewMember:
      description: A node to add to the cluster.
      type: object
      required: [id]
      properties:
        id: {type: integer, description: Node id.}
        peer_addr:
          type: [string, "null"]
          description: "`host:port` of its peer listener. A replacement may leave it out to take over the old node's."
        api_url: {type: string, description: "`https://host:port`, or empty for what the node advertises."}
        promote: {type: boolean, description: Whether it becomes a voter once it has caught up.}
        catch_up_s: {type: integer, description: Seconds that it may take to catch up.}

    NewToken:
      description: The answer to CreateToken.
      type: object
      required: [id, token]
      properties:
        id: {type: string, description: Its public part.}
        token: {type: string, description: "The token itself, which is never shown again."}
        expires_ms: {type: [integer, "null"], description: Unix time in milliseconds.}

    NodeStatus:
      description: "One node's own status, which `cluster status` prints for each member."
      type: object
      required: [id, member, role, term, digest, keys, ready, version, voters]
      properties:
        id: {type: integer, description: The node.}
        member: {$ref: "#/components/schemas/Member", description: How it advertises itself.}
        role: {$ref: "#/components/schemas/Role", description: Its current role.}
        term: {type: integer, description: Raft term.}
        leader: {type: [integer, "null"], description: The leader it follows.}
        last_log_index: {type: [integer, "null"], description: Last log index on its disk.}
        commit_index: {type: [integer, "null"], description: Last index known to be committed.}
        applied_index: {type: [integer, "null"], description: Last applied index.}
        snapshot_index: {type: [integer, "null"], description: Last index that a durable snapshot covers.}
        digest: {type: string, description: "State digest after `applied_index`, `0x` hexadecimal (equal on all nodes at equal index)."}
        keys: {type: integer, description: Validators whose key the cluster has.}
        ready: {type: boolean, description: Whether it can serve.}
        not_ready: {type: [string, "null"], description: "Why not, if not."}
        version: {type: string, description: Version of the binary.}
        voters: {type: array, items: {type: integer}, description: Ids of the voting members as it knows them.}
        rules: {type: integer, description: The rules version of its applied state.}
        rules_max:
          type: integer
          description: "The newest rules version to which it lets the cluster upgrade: its binary's, unless an operator holds it back. 0 if the binary does not report one."
        boot_counter: {type: integer, description: "Which start of its data directory this is, counted from 1."}
        learners: {type: array, items: {type: integer}, description: Ids of the members without a vote as it knows them.}
        outbox_rows: {type: integer, description: Rows that wait for the archive.}
        agrees_to_nothing:
          type: [string, "null"]
          description: "Why it acknowledges nothing although it answers: it is not admitted yet, or its disk is full."
        description: {$ref: "#/components/schemas/Description", description: "The node's keys, certificate, disk and links."}

    Number:
      description: "A number, or decimal text as in the Ethereum APIs."
      type: [integer, string]

    OutboxLevel:
      description: How much of its allotted disk space the outbox takes.
      type: string
      enum: [fine, half, high, full]

    OutboxStatus:
      description: "The status of a node's outbox; at most a few seconds old."
      type: object
      required: [rows, bytes, limit_bytes, level, segments, since, holes, faults]
      properties:
        rows: {type: integer, description: "Entries with a row, in the store or in segments, that no external archive has confirmed."}
        bytes: {type: integer, description: Their size in bytes.}
        kept_rows: {type: integer, description: "Entries whose rows the archive has confirmed, and that are still kept here."}
        kept_bytes: {type: integer, description: Their size in bytes.}
        limit_bytes: {type: integer, description: "The outbox's share of the disk in bytes; 0 until the disk has been measured."}
        level: {$ref: "#/components/schemas/OutboxLevel", description: How full that share is.}
        segments: {type: integer, description: The number of segments.}
        oldest_index: {type: [integer, "null"], description: Log index of the oldest row that is not confirmed.}
        oldest_ms:
          type: [integer, "null"]
          description: "When it was proposed, milliseconds since the Unix epoch by its proposer's clock."
        since: {type: integer, description: The log index after which no row is missing here.}
        holes:
          type: array
          items: {type: array, items: {type: integer}}
          description: "The log ranges `(after, upto]` whose rows are missing, oldest first."
        faults: {type: array, items: {type: string}, description: Descriptions of the first few damaged files and rows.}
        healing:
          anyOf: [{$ref: "#/components/schemas/RepairStatus"}, {type: "null"}]
          description: "The repair of rows that neither this node nor the archive has; null if none are missing."

    Overview:
      description: "The status of all members, and the facts of the status page."
      type: object
      required: [node, nodes]
      properties:
        node: {type: integer, description: The node that was asked.}
        nodes: {type: array, items: {$ref: "#/components/schemas/MemberStatus"}, description: Sorted by id.}
        time_ms: {type: integer, description: The clock of the node that was asked.}
        network: {type: string, description: The name of the chain.}
        verdict: {$ref: "#/components/schemas/Verdict", description: Whether everything is signing.}
        findings: {type: array, items: {$ref: "#/components/schemas/Finding"}, description: "What needs attention, the worst first."}
        members: {type: array, items: {$ref: "#/components/schemas/MemberRow"}, description: By id.}
        minutes:
          type: array
          items: {$ref: "#/components/schemas/Minute"}
          description: "The last hour, oldest first; the last minute is still running."
        missing: {type: array, items: {type: string}, description: "Whose counts are missing from `minutes`, and why."}
        validators: {$ref: "#/components/schemas/Validators", description: Who attests.}
        keys: {$ref: "#/components/schemas/Section", description: Whether keys wait for a sealer.}
        archive: {$ref: "#/components/schemas/Section", description: Whether the archive keeps up.}
        sidecars: {$ref: "#/components/schemas/Section", description: Which nodes the sidecars and balancers reach.}
        backup: {$ref: "#/components/schemas/Section", description: When the last backup was taken.}
        certificates: {type: array, items: {$ref: "#/components/schemas/CertificateRow"}, description: The certificates that expire first.}
        elections: {type: array, items: {$ref: "#/components/schemas/Elected"}, description: Newest first.}
        refusals:
          type: array
          items: {$ref: "#/components/schemas/Refusal"}
          description: "Newest first, without the keys, clients and reasons that the caller may not see."
        withheld: {type: [string, "null"], description: "Why names are left out, if any are."}

    PlainKey:
      description: One key of ImportKeys.
      type: object
      required: [secret]
      properties:
        secret: {type: string, description: Hexadecimal.}

    PolicyApplied:
      description: The answer to ApplyPolicy.
      type: object
      required: [version, changes]
      properties:
        version: {type: integer, description: "The version afterwards; in a dry run, the one that would be replaced."}
        changes: {type: array, items: {type: string}, description: "Lines that begin with `+`, `-` or `~`."}
        warnings: {type: array, items: {type: string}, description: What is probably not intended.}

    PolicyChecked:
      description: The answer to CheckPolicy.
      type: object
      required: [allowed]
      properties:
        allowed: {type: boolean, description: The decision.}
        client: {type: [string, "null"], description: The client whose role allows it.}
        role: {type: [string, "null"], description: That role.}
        rate: {anyOf: [{$ref: "#/components/schemas/ClientRate"}, {type: "null"}], description: That client's rate limit.}
        reason: {type: [string, "null"], description: "Why it is denied, or allowed only in part."}

    PromoteMembers:
      description: Makes learners voters.
      type: object
      required: [id]
      properties:
        id: {$ref: "#/components/schemas/MemberIds", description: The learners.}
        catch_up_s: {type: integer, description: Seconds that they may take to catch up.}

    PublicKey:
      description: The BLS public key of a validator.
      type: string
      pattern: "^0x[a-fA-F0-9]{96}$"

    RaiseWatermarks:
      description: Raises low watermarks.
      type: object
      properties:
        slot: {anyOf: [{$ref: "#/components/schemas/Number"}, {type: "null"}], description: Block slot.}
        source_epoch: {anyOf: [{$ref: "#/components/schemas/Number"}, {type: "null"}], description: "Comes with `target_epoch`."}
        target_epoch: {anyOf: [{$ref: "#/components/schemas/Number"}, {type: "null"}], description: "Comes with `source_epoch`."}
        pubkeys:
          type: [array, "null"]
          items: {$ref: "#/components/schemas/PublicKey"}
          description: "The validators, unless `all` is set."
        all: {type: boolean, description: All validators that the cluster knows.}
        dry_run: {type: boolean, description: Only report what would change.}
        allow_future: {type: boolean, description: Accept watermarks far ahead of the clock.}

    Raised:
      description: The answer to a raise.
      type: object
      required: [dry_run, data]
      properties:
        dry_run: {type: boolean, description: Whether nothing was changed.}
        data: {type: array, items: {$ref: "#/components/schemas/RaisedValidator"}, description: By public key.}

    RaisedValidator:
      description: The result of a raise for one validator.
      type: object
      required: [pubkey, status, before, after, message]
      properties:
        pubkey: {type: string, description: The validator.}
        status: {type: string, description: "`raised`, `unchanged` or `error`."}
        before: {$ref: "#/components/schemas/Marks", description: Before.}
        after: {$ref: "#/components/schemas/Marks", description: After.}
        message: {type: string, description: "Details, or empty."}

    RecordedPage:
      description: One part of a complete export.
      type: object
      required: [node, complete_from_log_index, upto, interchange]
      properties:
        node: {type: integer, description: The node whose outbox it comes from.}
        complete_from_log_index: {type: string, description: "The log index from which that node has every record, decimal."}
        upto: {type: string, description: "The log index at which the export ends, decimal."}
        next: {type: [string, "null"], description: "The log index after which the next page starts, decimal; null on the last page."}
        interchange: {$ref: "#/components/schemas/Interchange", description: The records.}

    RecoveredRange:
      description: A range of rows below the cursor that nodes still had.
      type: object
      required: [nodes, after, upto, rows]
      properties:
        nodes:
          type: array
          items: {type: integer}
          description: "The nodes that supplied identical copies, by id. A single copy cannot be verified."
        after: {type: integer, description: The log index after which the range starts.}
        upto: {type: integer, description: The last log index of the range.}
        rows: {type: integer, description: The number of rows.}

    Refusal:
      description: The last of a series of similar sign requests that got no signature.
      type: object
      required: [time_ms, node, times, cause, slashable, failed]
      properties:
        time_ms: {type: integer, description: Unix time in milliseconds.}
        node: {type: integer, description: The node that answered.}
        times: {type: integer, description: The length of the series.}
        cause: {type: string, description: "The kind of reason, in words that name no key, client or slot."}
        slashable: {type: boolean, description: Whether slashing protection refused it.}
        failed: {type: boolean, description: "Whether the node was at fault, rather than the request."}
        signing_type: {type: [string, "null"], description: "The signing type, if the body was read."}
        pubkey:
          anyOf: [{$ref: "#/components/schemas/PublicKey"}, {type: "null"}]
          description: "The validator, if the caller was admitted."
        client: {type: [string, "null"], description: "The caller, if it was admitted."}
        reason: {type: [string, "null"], description: What the caller was told.}
        epoch: {type: [integer, "null"], description: "The epoch of the message, if it has one."}

    RemoveDataKeys:
      description: Removes data keys that no key is sealed under.
      type: object
      required: [ids]
      properties:
        ids: {type: array, items: {type: string}, description: Hexadecimal.}

    RemovedDataKey:
      description: What happened to one data key of RemoveDataKeys.
      type: object
      required: [id, status]
      properties:
        id: {type: string, description: Hexadecimal.}
        status: {type: string, description: "`removed`, `in_use`, `not_found` or `error`."}
        message: {type: [string, "null"], description: Why it was kept.}

    RepairStatus:
      description: "The progress of filling a hole, a range of rows that this node lacks, from other members."
      type: object
      required: [after, upto, members]
      properties:
        after: {type: integer, description: The hole starts after this log index.}
        upto: {type: integer, description: The last log index of the hole.}
        members:
          type: object
          additionalProperties: {$ref: "#/components/schemas/MemberRows"}
          description: "The other members' latest answers about this hole, by node id."

    ReplaceMember:
      description: Adds a node in place of another.
      type: object
      required: [id, with]
      properties:
        id: {type: integer, description: The node that leaves.}
        with: {$ref: "#/components/schemas/NewMember", description: The node that joins.}

    RestartAccepted:
      description: A node takes part although not enough peers vouched for its disk.
      type: object
      required: [id, accepted, missing]
      properties:
        id: {type: integer, description: Node id.}
        accepted: {type: boolean, description: "Always true: a refusal is an error."}
        missing: {type: array, items: {type: integer}, description: The members that did not vouch for it.}
        follows:
          anyOf: [{$ref: "#/components/schemas/FollowedPeer"}, {type: "null"}]
          description: The peer whose newer membership it adopts.

    Resume:
      description: >-
        Lets a restored or paused cluster sign again, corrects its floors, or changes its holds. A request that has neither an epoch nor
        `no_other_signer` has blocked keys watched again. To do only that, send `{}`. A request that would change nothing gets 409.
      type: object
      properties:
        at:
          anyOf: [{$ref: "#/components/schemas/Number"}, {type: "null"}]
          description: "The first epoch to sign for, or `now`. Without it, only the source of the floors changes."
        allow_future: {type: boolean, description: "The clock is right, although most validators have records ahead of it."}
        justified_epoch: {type: [integer, "null"], description: The highest epoch that any beacon node in use has justified.}
        allow_lower_source: {type: boolean, description: Accept a justified epoch below the source of an attestation that the cluster has signed.}
        no_other_signer: {type: boolean, description: Start the held keys without a beacon node's evidence. Blocked keys stay blocked.}

    ResumeFloor:
      description: The low watermarks that Resume gives every validator.
      type: object
      required: [slot, source_epoch, target_epoch]
      properties:
        slot: {type: integer, description: Block slot.}
        source_epoch: {type: integer, description: Source epoch.}
        target_epoch: {type: integer, description: Target epoch.}

    Resumed:
      description: The answer to Resume.
      type: object
      required: [epoch, floor, raised]
      properties:
        epoch: {type: integer, description: The first epoch that is signed for.}
        floor: {$ref: "#/components/schemas/ResumeFloor", description: What counts as signed by every validator.}
        raised: {type: integer, description: Validators whose history is below their floor.}
        wait: {anyOf: [{$ref: "#/components/schemas/Wait"}, {type: "null"}], description: The time until that epoch.}
        ahead: {type: array, items: {$ref: "#/components/schemas/Ahead"}, description: Validators whose records lie above the floor.}
        holds: {$ref: "#/components/schemas/HoldsStatus", description: "The held keys, which may start later than `epoch`."}

    RevokeToken:
      description: Revokes a bearer token or a join token.
      type: object
      required: [id]
      properties:
        id: {type: string, description: Its public part.}

    Rewrap:
      description: Seals some keys under another data key.
      type: object
      required: [data_key]
      properties:
        data_key: {type: string, description: Its id.}
        max: {type: [integer, "null"], description: The most keys that this call moves.}

    Rewrapped:
      description: The answer to Rewrap.
      type: object
      required: [moved, skipped, remaining]
      properties:
        moved: {type: integer, description: Keys that this call moved.}
        skipped: {type: integer, description: Keys that the node cannot move.}
        remaining: {type: integer, description: "Keys still under other data keys, the skipped ones included."}
        why: {type: array, items: {type: string}, description: Why keys were skipped.}

    Role:
      description: A node's current role.
      type: string
      enum: [leader, follower, candidate, learner, stopped]

    SealerEntry:
      description: A sealer that is configured on a node.
      type: object
      required: [kind, master]
      properties:
        kind: {type: string, description: Its kind.}
        master: {type: string, description: The name of its master key.}
        error: {type: [string, "null"], description: Why it could not be asked which master key is current.}

    SealerHealth:
      description: A sealer and whether it opens what it should.
      type: object
      required: [kind]
      properties:
        kind: {type: string, description: Its kind.}
        error: {type: [string, "null"], description: "Why data keys that it wrapped are not open, or would not open after a restart."}

    Sealing:
      description: "What a node wraps new data keys under, and which data keys it opens."
      type: object
      required: [in_use, data_keys]
      properties:
        in_use: {type: string, description: Kind of the sealer in use.}
        master:
          type: [string, "null"]
          description: "The name of its master key, which is the same on all nodes that have that key; null while the node does not know."
        error: {type: [string, "null"], description: "What is wrong with that sealer, apart from its data keys."}
        data_keys:
          type: object
          additionalProperties: {$ref: "#/components/schemas/DataKeyHealth"}
          description: "The data keys of the cluster, by id in hexadecimal."
        keyholder_error: {type: [string, "null"], description: Why its keyholder is not connected. Then it cannot tell what it can open.}

    Section:
      description: "The state of one part, in words."
      type: object
      required: [level, summary, details]
      properties:
        level: {$ref: "#/components/schemas/Level", description: How bad it is.}
        summary: {type: string, description: The state.}
        details: {type: array, items: {type: string}, description: The particulars.}

    SetHighWatermark:
      description: Sets the high watermark.
      type: object
      required: [epoch, slot]
      properties:
        epoch: {$ref: "#/components/schemas/Number", description: The limit for attestations.}
        slot: {$ref: "#/components/schemas/Number", description: The limit for blocks.}
        dry_run: {type: boolean, description: Only report what would change.}

    TagCount:
      description: The keys of one tag, by their last attestation.
      type: object
      required: [signing, silent]
      properties:
        tag: {type: [string, "null"], description: Null for the keys that belong to no tag of the policy.}
        signing: {type: integer, description: "Those that attested here within `idle_epochs`."}
        silent: {type: integer, description: All others.}

    TagKeys:
      description: Sets the tag of keys that the cluster holds or has deleted.
      type: object
      required: [tag, pubkeys]
      properties:
        tag: {type: string, description: "A tag of the policy, or empty to remove their tags."}
        pubkeys: {type: array, items: {$ref: "#/components/schemas/PublicKey"}, description: Answered in this order.}

    TimeStatus:
      description: The ceiling and the gap rule on one node.
      type: object
      required: [is_enabled, has_genesis_time, is_in_force, pauses]
      properties:
        is_enabled: {type: boolean, description: Whether its configuration asks for them.}
        has_genesis_time: {type: boolean, description: Whether it can tell the slot from the time.}
        is_in_force: {type: boolean, description: Whether the cluster applies them.}
        pauses: {type: boolean, description: "Whether, under this node as leader, the cluster waits for its operator after a long gap."}
        floor_alert: {type: [string, "null"], description: "Why a floor needs the operator, and the command to run."}
        floor:
          anyOf: [{$ref: "#/components/schemas/FloorStatus"}, {type: "null"}]
          description: "The floor in force, whether or not it needs the operator."
        awaits_resume: {type: boolean, description: Whether the cluster signs nothing until it is resumed.}
        now_ms: {type: integer, description: "The node's clock, in Unix milliseconds."}
        last_floor:
          description: The cluster's last floor, even if it has passed.
          type: object
          required: [slot, source, target]
          properties:
            slot: {type: integer, description: No block at or below it is signed.}
            source: {type: integer, description: No attestation with a lower source epoch is signed.}
            target: {type: integer, description: No attestation with this or a lower target epoch is signed.}

    FloorStatus:
      description: A floor that refuses duties.
      type: object
      required: [waiting_keys, why, cure]
      properties:
        waiting_keys: {type: integer, description: How many keys wait for an epoch.}
        until: {type: [string, "null"], description: "When attestations resume, if they do so by themselves."}
        why: {type: string, description: Why the floor refuses duties.}
        cure: {type: string, description: What to do.}

    TokenEntry:
      description: "A bearer token of the cluster, without its secret."
      type: object
      required: [id, name, roles, created_ms]
      properties:
        id: {type: string, description: Its public part.}
        name: {type: string, description: Its name in lists and in the audit log.}
        roles: {type: array, items: {type: string}, description: Roles of the policy.}
        created_ms: {type: integer, description: Unix time in milliseconds.}
        expires_ms: {type: [integer, "null"], description: Unix time in milliseconds.}
        expired: {type: boolean, description: By the clock of the node that answers.}

    TokenRevoked:
      description: The answer to RevokeToken.
      type: object
      required: [id, status]
      properties:
        id: {type: string, description: Its public part.}
        status: {type: string, description: "`revoked` or `not_found`."}
        version: {type: [integer, "null"], description: "The policy version afterwards; absent for a join token."}

    TransferLeader:
      description: Transfers leadership.
      type: object
      properties:
        to: {type: [integer, "null"], description: "The new leader; by default the most advanced voter."}

    Unlock:
      description: Gives a keyholder a master key of the local sealer.
      type: object
      required: [recipient, parcel]
      properties:
        recipient: {type: string, description: "The keyholder that it is encrypted for; a node with another one answers 421."}
        parcel: {type: string, description: The master key.}

    Validator:
      description: The records of one validator.
      type: object
      required: [pubkey, signed_blocks, signed_attestations]
      properties:
        pubkey: {type: string, description: "Public key, in lower-case hexadecimal with prefix."}
        signed_blocks: {type: array, items: {$ref: "#/components/schemas/Block"}, description: Signed blocks.}
        signed_attestations: {type: array, items: {$ref: "#/components/schemas/Attestation"}, description: Signed attestations.}

    ValidatorFloor:
      description: A floor that is part of a validator's watermarks.
      type: object
      required: [cause, set_at, recorded]
      properties:
        cause: {type: string, description: "Why it was set, for people."}
        set_at: {type: string, description: The date at which it was set.}
        recorded: {$ref: "#/components/schemas/Marks", description: The watermarks without it.}

    ValidatorWatermarks:
      description: One validator and its watermarks.
      type: object
      required: [pubkey, held]
      properties:
        pubkey: {type: string, description: The validator.}
        held: {type: boolean, description: Whether the cluster has its key. This has nothing to do with doppelganger protection's holds.}
        slot: {type: [string, "null"], description: "Greatest block slot, decimal."}
        source_epoch: {type: [string, "null"], description: "Greatest source epoch, decimal."}
        target_epoch: {type: [string, "null"], description: "Greatest target epoch, decimal."}
        floor:
          anyOf: [{$ref: "#/components/schemas/ValidatorFloor"}, {type: "null"}]
          description: Present while a floor is above what it has signed.

    Validators:
      description: Validators by their last attestation.
      type: object
      required: [total, attesting, stopped, ahead, unused, idle_epochs, idle]
      properties:
        total: {type: integer, description: Keys that the cluster holds.}
        attesting: {type: integer, description: "Those that attested here within `idle_epochs`."}
        stopped: {type: integer, description: "Those whose last attestation here is older than that."}
        ahead: {type: integer, description: Those whose record lies in the future.}
        unused: {type: integer, description: Those that have not attested here yet.}
        idle_epochs: {type: integer, description: Whole epochs without an attestation that count as idle.}
        idle:
          type: array
          items: {$ref: "#/components/schemas/IdleValidator"}
          description: "The first few idle validators that the caller may list. Those that have stopped attesting come before the others."
        tags:
          type: array
          items: {$ref: "#/components/schemas/TagCount"}
          description: "The tags that the caller's `admin.status` covers. Left out if the policy has no tag."

    Verdict:
      description: "The answer to \"is everything signing?\"."
      type: object
      required: [level, headline, summary]
      properties:
        level: {$ref: "#/components/schemas/Level", description: How bad it is.}
        headline: {type: string, description: The answer.}
        summary: {type: string, description: The figures behind it.}

    Wait:
      description: How long it is until an epoch.
      type: object
      required: [current_epoch, epochs, seconds, until]
      properties:
        current_epoch: {type: integer, description: The epoch by the clock.}
        epochs: {type: integer, description: Epochs after that one.}
        seconds: {type: integer, description: Seconds from now.}
        until: {type: string, description: The date.}

    Watermarks:
      description: All watermarks.
      type: object
      required: [data]
      properties:
        high_watermark: {anyOf: [{$ref: "#/components/schemas/HighMark"}, {type: "null"}], description: "The limit, if there is one."}
        data: {type: array, items: {$ref: "#/components/schemas/ValidatorWatermarks"}, description: By public key.}
