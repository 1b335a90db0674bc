# Consigner in Web3Signer's place, for eth-docker. See docs/getting-started/try.md.
# If the validator client has keys of its own, first delete them as that page says: afterwards `ethd keys` cannot see them.
# Then copy this file into eth-docker's folder, and set these in .env:
#   CUSTOM_FILES=consigner-web3signer.yml
#   WEB3SIGNER=true
# After an import or an outage, a key starts only once the beacon nodes in CL_NODE have watched an epoch without seeing it
# (docs/concepts/doppelganger.md). For that, Teku needs --beacon-liveness-tracking-enabled, and Grandine --track-liveness.
# If yours runs without its flag, add it to CL_EXTRAS. To go without the protection, set this in .env:
#   CONSIGNER_CLUSTER_DOPPELGANGER_PROTECTION=false
# It works with or without web3signer.yml in CORE_FILES. Keep its name: `ethd keys` looks for that ending.
# Before you take it out again, run `./ethd keys delete all`, or the keys stay in its volume.

x-consigner: &consigner
  image: consigner:0.6.0
  pull_policy: never
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  # With Web3Signer's name, this service replaces its container, so the two never run at once.
  # Port 9000 has NO AUTHENTICATION: whoever reaches it can sign, and import and delete keys. Never publish it.
  web3signer:
    <<: *consigner
    build: !reset null
    user: "10001:10001"
    restart: unless-stopped
    stop_grace_period: 15s
    environment:
      - CONSIGNER_STAND_IN=true
      - CONSIGNER_STAND_IN_HOST=${CONSIGNER_STAND_IN_HOST:-web3signer}
      - CONSIGNER_STAND_IN_ACCEPT_DELETED=${CONSIGNER_STAND_IN_ACCEPT_DELETED:-false}
      # The node asks there whether a held key signs elsewhere.
      - CONSIGNER_BEACON_URL=${CL_NODE:-}
      # Without a value, the name loses its prefix, so the node ignores it. The node would refuse an empty value, and with
      # a default of true, a devnet without a beacon node would hold its keys for ever.
      - ${CONSIGNER_CLUSTER_DOPPELGANGER_PROTECTION:+CONSIGNER_CLUSTER_}DOPPELGANGER_PROTECTION=${CONSIGNER_CLUSTER_DOPPELGANGER_PROTECTION:-}
    command:
      - --http-host-allowlist=*
      - --metrics-enabled
      - --metrics-host-allowlist=*
      - --logging=${LOG_LEVEL:-info}
      # With this folder and the database below, Consigner notices keys that need `keys take-over`.
      - --key-store-path=/var/lib/web3signer/keys
      - eth2
      - --network=${NETWORK}
      # `ethd keys` needs this.
      - --key-manager-api-enabled=true
      - --slashing-protection-db-url=jdbc:postgresql://${PG_ALIAS:-${NETWORK}-postgres}/web3signer
      - --slashing-protection-db-username=postgres
      - --slashing-protection-db-password=postgres
    volumes:
      - consigner-data:/var/lib/consigner
      - web3signer-keys:/var/lib/web3signer:ro
    networks:
      default:
        aliases: ["${W3S_ALIAS:-${NETWORK}-web3signer}"]
    logging:
      driver: ${LOG_DRIVER:-json-file}
      options: {max-size: "${LOG_MAX_SIZE:-100m}", max-file: "${LOG_MAX_FILE:-3}"}
    labels:
      logs.collect: "true"
      metrics.instance: web3signer
      metrics.network: ${NETWORK}
      metrics.path: /metrics
      metrics.port: "9001"
      metrics.scrape: "true"

  # For `keys take-over` and `keys hand-back`. It is root only to read the files of both signers.
  consigner-move:
    <<: *consigner
    profiles: [tools]
    user: "0:0"
    cap_add: [DAC_READ_SEARCH]
    healthcheck: {disable: true}
    entrypoint: [/usr/bin/consigner, keys]
    volumes:
      - consigner-data:/var/lib/consigner:ro
      - web3signer-keys:/var/lib/web3signer:ro

# consigner-data holds the validator keys, their slashing history and the master key.
volumes:
  consigner-data:
  web3signer-keys:
