// Prints a network file and random sign requests for it, as JSON. Shapes, domain types and all hashing come from
// Lodestar. The argument is the seed; LODESTAR_PRESET chooses the preset.

import * as params from "@lodestar/params";
import { ssz } from "@lodestar/types";
import { Buffer } from "node:buffer";
import { createHash } from "node:crypto";
import process from "node:process";

const FORKS = ["phase0", "altair", "bellatrix", "capella", "deneb", "electra", "fulu", "gloas", "heze"];
const EPOCHS_PER_FORK = 1000;
const REQUESTS_PER_TYPE_AND_FORK = 8;

// Progressive lists begin a new subtree after 1, 5, 21 and 85 chunks.
const LIST_LENGTHS = [0, 1, 2, 5, 6, 21, 22];
const BYTE_LENGTHS = [0, 1, 31, 32, 33, 160, 161, 672, 673, 2720, 2721];

const seed = process.argv.at(-1);
let draws = 0;

function bytes(length) {
  return createHash("shake256", { outputLength: length }).update(`${seed}/${draws++}`).digest();
}

const below = (bound) => bytes(6).readUIntLE(0, 6) % bound;
const pick = (items) => items[below(items.length)];
const hex = (value) => `0x${Buffer.from(value).toString("hex")}`;

/** Random bits in SSZ's encoding. A list ends with one more bit, which is set. */
function bits(count, isList) {
  const value = bytes(Math.ceil((count + Number(isList)) / 8));
  const last = count >> 3;
  if (last < value.length) {
    value[last] &= (1 << count % 8) - 1;
    value[last] |= Number(isList) << count % 8;
  }
  return value;
}

/** A random value of an SSZ type. */
function random(type) {
  const within = (lengths, limit = Infinity) => Math.min(pick(lengths), limit);

  if (type.fields) {
    return Object.fromEntries(Object.entries(type.fields).map(([name, field]) => [name, random(field)]));
  }
  if (type.elementType) {
    const length = type.isList ? within(LIST_LENGTHS, type.limit) : type.length;
    return Array.from({ length }, () => random(type.elementType));
  }
  if ("limitBits" in type) {
    const count = Math.max(0, 8 * pick(BYTE_LENGTHS) - below(8));
    return type.deserialize(bits(within([count], type.limitBits), true));
  }
  if ("lengthBits" in type) return type.deserialize(bits(type.lengthBits, false));
  if ("limitBytes" in type) return bytes(within(BYTE_LENGTHS, type.limitBytes));

  // Lodestar keeps some 64-bit fields in numbers, which hold 53 bits.
  switch (typeof type.defaultValue()) {
    case "boolean":
      return below(2) === 1;
    case "number":
      return below(2 ** Math.min(48, 8 * type.byteLength));
    default:
      return type.deserialize(bytes(type.fixedSize));
  }
}

const version = (fork) => Uint8Array.of(FORKS.indexOf(fork), 0, 0, 0x42);
const firstEpoch = (fork) => FORKS.indexOf(fork) * EPOCHS_PER_FORK;
const isAtLeast = (fork, first) => FORKS.indexOf(fork) >= FORKS.indexOf(first);
const GENESIS_ROOT = bytes(32);

function domain(type, forkVersion, genesisValidatorsRoot) {
  const forkData = ssz.phase0.ForkData.hashTreeRoot({ currentVersion: forkVersion, genesisValidatorsRoot });
  return Buffer.concat([type, forkData.subarray(0, 28)]);
}

const onChain = (type, fork) => domain(type, version(fork), GENESIS_ROOT);
const beforeGenesis = (type, forkVersion = version("phase0")) => domain(type, forkVersion, new Uint8Array(32));

/** The root and the JSON of a random object, after `change` has set what must fit the request. */
function object(type, change = () => {}) {
  const value = random(type);
  change(value);
  return { root: type.hashTreeRoot(value), json: type.toJson(value) };
}

// Each maker returns the fields of a request, the root of its object, and its domain.

/** A maker for an object that stands in one field. Some may also be wrapped with their version. */
function inField(field, typeName, domainType, setTime, { mayBeWrapped = false } = {}) {
  return ({ fork, slot, epoch }) => {
    const { root, json } = object(ssz[fork][typeName], (value) => setTime(value, slot, epoch));
    const payload = mayBeWrapped && below(2) ? { version: fork.toUpperCase(), data: json } : json;
    return [{ [field]: payload }, root, onChain(domainType, fork)];
  };
}

const WRAPPED = { mayBeWrapped: true };
const setSlot = (value, slot) => (value.slot = slot);

const aggregate = inField(
  "aggregate_and_proof",
  "AggregateAndProof",
  params.DOMAIN_AGGREGATE_AND_PROOF,
  (value, slot) => (value.aggregate.data.slot = slot),
  WRAPPED,
);

function blockV2({ fork, slot }) {
  const isWhole = !isAtLeast(fork, "bellatrix") && below(2);
  const { root, json } = object(ssz[fork][isWhole ? "BeaconBlock" : "BeaconBlockHeader"], (value) => setSlot(value, slot));
  const block = { version: fork.toUpperCase(), [isWhole ? "block" : "block_header"]: json };
  return [{ beacon_block: block }, root, onChain(params.DOMAIN_BEACON_PROPOSER, fork)];
}

function exit({ fork, head, epoch }) {
  const { root, json } = object(ssz.phase0.VoluntaryExit, (value) => (value.epoch = epoch));
  const signedUnder = isAtLeast(head, "deneb") ? "capella" : fork;
  return [{ voluntary_exit: json }, root, onChain(params.DOMAIN_VOLUNTARY_EXIT, signedUnder)];
}

function deposit() {
  const { root, json } = object(ssz.phase0.DepositMessage);
  const forkVersion = bytes(4);
  const fields = { deposit: { ...json, genesis_fork_version: hex(forkVersion) } };
  return [fields, root, beforeGenesis(params.DOMAIN_DEPOSIT, forkVersion)];
}

function syncMessage({ fork, slot }) {
  const root = bytes(32);
  const fields = { sync_committee_message: { slot: `${slot}`, beacon_block_root: hex(root) } };
  return [fields, root, onChain(params.DOMAIN_SYNC_COMMITTEE, fork)];
}

function registration() {
  const { root, json } = object(ssz.bellatrix.ValidatorRegistrationV1);
  return [{ validator_registration: json }, root, beforeGenesis(params.DOMAIN_APPLICATION_BUILDER)];
}

function requestAuth({ fork }) {
  // The builder specification allows no empty data.
  const { root, json } = object(ssz[fork].BuilderRequestAuth, (value) => (value.data = bytes(1 + below(4096))));
  return [{ builder_request_auth: json }, root, beforeGenesis(params.DOMAIN_BUILDER_REQUEST_AUTH)];
}

/** The name of each signing type, the fork that brought it, and its maker. */
const TYPES = [
  ["BLOCK_V2", "phase0", blockV2],
  [
    "ATTESTATION",
    "phase0",
    inField("attestation", "AttestationData", params.DOMAIN_BEACON_ATTESTER, (value, _, epoch) => {
      value.target.epoch = epoch;
    }),
  ],
  ["VOLUNTARY_EXIT", "phase0", exit],
  [
    "AGGREGATION_SLOT",
    "phase0",
    ({ fork, slot }) => [
      { aggregation_slot: { slot: `${slot}` } },
      ssz.Slot.hashTreeRoot(slot),
      onChain(params.DOMAIN_SELECTION_PROOF, fork),
    ],
  ],
  ["AGGREGATE_AND_PROOF", "phase0", aggregate],
  ["AGGREGATE_AND_PROOF_V2", "phase0", aggregate],
  [
    "RANDAO_REVEAL",
    "phase0",
    ({ fork, epoch }) => [
      { randao_reveal: { epoch: `${epoch}` } },
      ssz.Epoch.hashTreeRoot(epoch),
      onChain(params.DOMAIN_RANDAO, fork),
    ],
  ],
  ["DEPOSIT", "phase0", deposit],
  ["SYNC_COMMITTEE_MESSAGE", "altair", syncMessage],
  [
    "SYNC_COMMITTEE_SELECTION_PROOF",
    "altair",
    inField(
      "sync_aggregator_selection_data",
      "SyncAggregatorSelectionData",
      params.DOMAIN_SYNC_COMMITTEE_SELECTION_PROOF,
      setSlot,
    ),
  ],
  [
    "SYNC_COMMITTEE_CONTRIBUTION_AND_PROOF",
    "altair",
    inField("contribution_and_proof", "ContributionAndProof", params.DOMAIN_CONTRIBUTION_AND_PROOF, (value, slot) => {
      value.contribution.slot = slot;
    }),
  ],
  ["VALIDATOR_REGISTRATION", "bellatrix", registration],
  [
    "EXECUTION_PAYLOAD_BID",
    "gloas",
    inField("execution_payload_bid", "ExecutionPayloadBid", params.DOMAIN_BEACON_BUILDER, setSlot, WRAPPED),
  ],
  [
    "EXECUTION_PAYLOAD_ENVELOPE",
    "gloas",
    inField(
      "execution_payload_envelope",
      "ExecutionPayloadEnvelope",
      params.DOMAIN_BEACON_BUILDER,
      (value, slot) => (value.payload.slotNumber = slot),
      WRAPPED,
    ),
  ],
  [
    "PAYLOAD_ATTESTATION_MESSAGE",
    "gloas",
    inField("payload_attestation_message", "PayloadAttestationData", params.DOMAIN_PTC_ATTESTER, setSlot, WRAPPED),
  ],
  [
    "PROPOSER_PREFERENCES",
    "gloas",
    inField(
      "proposer_preferences",
      "ProposerPreferences",
      params.DOMAIN_PROPOSER_PREFERENCES,
      (value, slot) => (value.proposalSlot = slot),
      WRAPPED,
    ),
  ],
  ["BUILDER_REQUEST_AUTH", "gloas", requestAuth],
  [
    "INCLUSION_LIST",
    "heze",
    inField("inclusion_list", "InclusionList", params.DOMAIN_INCLUSION_LIST_COMMITTEE, setSlot, WRAPPED),
  ],
];

/** The chain's head is sometimes one fork ahead of the message, so that the previous version applies. */
function request(type, fork, make) {
  const epoch = firstEpoch(fork) + pick([0, below(EPOCHS_PER_FORK), EPOCHS_PER_FORK - 1]);
  const slot = epoch * params.SLOTS_PER_EPOCH + below(params.SLOTS_PER_EPOCH);
  const headIndex = Math.min(FORKS.indexOf(fork) + below(2), FORKS.length - 1);
  const head = FORKS[headIndex];

  const [fields, objectRoot, signedIn] = make({ fork, head, slot, epoch });
  const forkInfo = {
    fork: {
      previous_version: hex(version(FORKS[Math.max(0, headIndex - 1)])),
      current_version: hex(version(head)),
      epoch: `${firstEpoch(head)}`,
    },
    genesis_validators_root: hex(GENESIS_ROOT),
  };
  const signingRoot = ssz.phase0.SigningData.hashTreeRoot({ objectRoot, domain: signedIn });
  return { fork, body: { type, fork_info: forkInfo, ...fields }, signing_root: hex(signingRoot) };
}

const network = [`PRESET_BASE: ${params.ACTIVE_PRESET}`, "SECONDS_PER_SLOT: 12"];
network.push(`GENESIS_FORK_VERSION: ${hex(version("phase0"))}`);
for (const fork of FORKS.slice(1)) {
  const name = fork.toUpperCase();
  network.push(`${name}_FORK_VERSION: ${hex(version(fork))}`, `${name}_FORK_EPOCH: ${firstEpoch(fork)}`);
}

const cases = TYPES.flatMap(([type, first, make]) => FORKS.slice(FORKS.indexOf(first)).map((fork) => [type, fork, make]));
cases.push(["BLOCK", "phase0", inField("block", "BeaconBlock", params.DOMAIN_BEACON_PROPOSER, setSlot)]);
const requests = cases.flatMap((one) => Array.from({ length: REQUESTS_PER_TYPE_AND_FORK }, () => request(...one)));

process.stdout.write(JSON.stringify({ network: network.join("\n"), requests }));
