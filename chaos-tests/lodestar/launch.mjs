// Starts Lodestar's command line, with one adjustment.

import process from "node:process";

// After an epoch without blocks, a beacon node waits for peers to bring them, and serves no duties. This one has no
// peers and misses nothing. Later versions have the flag `--sync.slotImportTolerance` for that.
if (process.argv[2] === "dev") {
  const { BeaconSync, SyncState } = await import("@lodestar/beacon-node/sync");
  Object.defineProperty(BeaconSync.prototype, "state", { get: () => SyncState.Synced });
}

await import("@chainsafe/lodestar");
