#!/usr/bin/env python3
"""Prints the Grafana dashboard. After a change, run: deploy/grafana/generate.py > deploy/grafana/consigner.json

The queries need no recording rule and no particular job name: nodes are selected by the cluster that they report.
"""

import json

SOURCE = {"type": "prometheus", "uid": "${datasource}"}
COLUMNS = 24
NODE = "{{instance}}"
INFO = 'consigner_cluster_info{cluster_id="$cluster"}'


def ours(expr, within=None):
    """The series of the cluster's nodes that answer now, or that did `within` that time."""
    nodes = f"last_over_time({INFO}[{within}])" if within else INFO
    return f"({expr} and on (job, instance) {nodes})"


def rate(counter):
    """Per second, for each node."""
    return ours(f"rate({counter}[$__rate_interval])")


def requests(outcomes, within):
    """How many sign requests had one of these outcomes, also at nodes that have died since."""
    increase = f'increase(consigner_sign_requests_total{{outcome=~"{outcomes}"}}[{within}])'
    return f"sum{ours(increase, within)}"


def thresholds(*steps):
    """A colour, then pairs of a lower bound and its colour."""
    bounds = zip([None, *steps[1::2]], steps[::2])
    return {"mode": "absolute", "steps": [{"color": colour, "value": bound} for bound, colour in bounds]}


def mappings(texts):
    """Words for some values. Whatever has no value is red."""
    nothing = {"type": "special", "options": {"match": "null+nan", "result": {"text": "No data", "color": "red"}}}
    return [{"type": "value", "options": {str(value): {"text": text} for value, text in texts.items()}}, nothing]


def panel(kind, title, description, targets, defaults, options, size):
    """What all panels share; `layout` adds the place."""
    targets = [{"refId": chr(ord("A") + at), "datasource": SOURCE, **target} for at, target in enumerate(targets)]
    return {
        "type": kind, "title": title, "description": description, "datasource": SOURCE, "targets": targets,
        "fieldConfig": {"defaults": defaults, "overrides": []}, "options": options, "gridPos": {"w": size[0], "h": size[1]},
    }


def stat(title, description, expr, steps, texts=None, unit="none", legend=None):
    """One coloured answer. With a `legend`, that is shown and the value only gives the colour."""
    target = {"expr": expr, "instant": True, "range": False, "legendFormat": legend or title}
    defaults = {
        "unit": unit, "noValue": "No data", "color": {"mode": "thresholds"},
        "thresholds": thresholds(*steps), "mappings": mappings(texts or {}),
    }
    options = {
        "colorMode": "background", "graphMode": "none", "textMode": "name" if legend else "value",
        "reduceOptions": {"calcs": ["lastNotNull"], "fields": "", "values": False},
    }
    return panel("stat", title, description, [target], defaults, options, (4, 4))


def table(title, description, expr, columns, steps, texts, size):
    """A row for each series. `columns` gives the heading of each label to show, and of the coloured `Value`."""
    target = {"expr": expr, "instant": True, "range": False, "format": "table"}
    result = panel("table", title, description, [target], {"noValue": "-"}, {"showHeader": True}, size)
    value = {
        "thresholds": thresholds(*steps), "mappings": mappings(texts), "color": {"mode": "thresholds"},
        "custom.cellOptions": {"type": "color-background"}, "custom.width": 110,
    }
    properties = [{"id": name, "value": setting} for name, setting in value.items()]
    result["fieldConfig"]["overrides"] = [{"matcher": {"id": "byType", "options": "number"}, "properties": properties}]
    result["transformations"] = [{"id": "organize", "options": {"excludeByName": {"Time": True}, "renameByName": columns}}]
    return result


def graph(title, description, unit, queries, limit=None, empty="No data"):
    """Lines over time. `queries` gives each legend its query; `limit` is drawn as a dashed line."""
    targets = [{"expr": expr, "legendFormat": legend} for legend, expr in queries.items()]
    custom = {"fillOpacity": 10, "showPoints": "auto", "axisSoftMin": 0}
    defaults = {"unit": unit, "noValue": empty, "color": {"mode": "palette-classic"}, "custom": custom}
    if limit:
        defaults["thresholds"] = thresholds("transparent", limit, "red")
        custom["thresholdsStyle"] = {"mode": "dashed"}
    options = {"legend": {"showLegend": True, "displayMode": "list", "placement": "bottom"}, "tooltip": {"mode": "multi"}}
    return panel("timeseries", title, description, targets, defaults, options, (8, 8))


def timeline(title, description, expr, legend, states):
    """A band for each series. `states` gives each value its word and colour."""
    defaults = {"color": {"mode": "fixed", "fixedColor": "gray"}, "noValue": "None"}
    words = {str(value): {"text": text, "color": colour} for value, (text, colour) in states.items()}
    defaults["mappings"] = [{"type": "value", "options": words}]
    options = {"mergeValues": True, "showValue": "auto", "legend": {"showLegend": False}}
    return panel("state-timeline", title, description, [{"expr": expr, "legendFormat": legend}], defaults, options, (12, 8))


READY = ours("consigner_ready == 1")
READY_VOTERS = f'(count({READY} unless on (job, instance) consigner_raft_role{{role="learner"}} == 1) or vector(0))'
# A node that is not ready may not know the current members. Older releases do not count them.
VOTERS = (
    f"(max(consigner_raft_voters and on (job, instance) {READY}) or max{ours('consigner_raft_voters > 0')}"
    f" or count(last_over_time({INFO}[1h])) or vector(0))"
)
SIGNED_LATELY = (
    f"{requests('signed', '3m')} > 0 or {requests('signed', '15m')} > 0 and max{ours('signing_signers_loaded_count')} < 32"
)
MISSED = requests("unavailable|internal", "5m")
# A refusal counts only if nobody got its duty signed.
LOST_TO_REFUSALS = 'increase(consigner_duties_lost_total{reason!~"unavailable|internal|abandoned"}[5m])'
REJECTED = 'increase(consigner_sign_requests_total{outcome=~"forbidden|too_many|unknown_key|malformed"}[5m])'
REFUSED = f"sum{ours(f'({LOST_TO_REFUSALS} or {REJECTED})', '5m')}"
SLOWEST = ours('max_over_time(signing_bls_signing_duration{quantile="0.99"}[5m])')
LEADER = ours('consigner_raft_term and on (job, instance) consigner_raft_role{role="leader"} == 1')
# A node that is cut off sees no attestations.
IDLE = f"min(consigner_validators_idle and on (job, instance) {READY})"
CERTIFICATES = ours('consigner_tls_certificate_expiry_seconds{what!="crl"}')
# Each answer of the first row falls back to a red value, so that missing data never looks healthy.
UNKNOWN = {-1: "Unknown"}
NONE_IS_GOOD = ("red", 0, "green", 1, "red")

NOW = [
    stat("Signing", "Yes if a node is ready and the cluster has signed in the last 3 minutes; in the last 15 if it has "
         "fewer than 32 keys, for a validator attests only once in an epoch.",
         f"(vector(2) and on () ({SIGNED_LATELY}) and on () {READY}) or (vector(1) and on () {READY}) or vector(0)",
         ("red", 2, "green"), {0: "No", 1: "Nothing lately", 2: "Yes"}),
    stat("Quorum", "How many more voters may fail before signing stops. Only ready nodes count.",
         f"(clamp_min({READY_VOTERS} - floor({VOTERS} / 2) - 1, 0) and on () {READY}) or vector(-1)",
         ("red", 0, "orange", 1, "green"),
         {-1: "No node ready", 0: "None to spare", 1: "1 to spare", 2: "2 to spare", 3: "3 to spare"}),
    stat("Leader", "The node that leads in the highest term, as long as any node is ready.",
         f'(topk(1, {LEADER}) and on () {READY}) or on () label_replace(vector(0), "instance", "None", "", "")',
         ("red", 1, "green"), legend=NODE),
    stat("Nodes ready", "Voters that can sign, of all voters. A node that Prometheus cannot reach is not ready.",
         f'count_values("ready", {READY_VOTERS}) * on () group_left (voters) count_values("voters", {VOTERS})'
         f" * on () group_left () ({READY_VOTERS} / clamp_min({VOTERS}, 1))",
         ("red", 1, "green"), legend="{{ready}} of {{voters}}"),
    stat("Unanswered, 5 min", "Sign requests answered with 503 or 500: missed duties, unless the client asked again in "
         "time. While no node is ready, a balancer passes no request on and nothing is counted.",
         f"round({MISSED} > 0 or {MISSED} and on () {READY}) or vector(-1)", NONE_IS_GOOD, UNKNOWN),
    stat("Refused, 5 min", "Sign requests refused by slashing protection, policy or a rate limit, or not understood. "
         "The rivals of signed duties do not count.",
         f"round({REFUSED} > 0 or {REFUSED} and on () {READY}) or vector(-1)", NONE_IS_GOOD, UNKNOWN),
    stat("Slowest 1 %, 5 min", "The worst 99th percentile of the time to answer, at any node. An attestation is due "
         "4 s into its slot.",
         f"(max{SLOWEST} and on () {READY}) or vector(-1)",
         ("red", 0, "green", 0.5, "orange", 1, "red"), {**UNKNOWN, 0: "No requests"}, unit="s"),
    stat("Idle validators", "Validators without an attestation for 3 epochs, as the ready nodes count them.",
         f"{IDLE} or vector(-1)", NONE_IS_GOOD, UNKNOWN),
    stat("Keys", "Whether every node has every key open, and could open them again after a restart.",
         f"(2 * (max{ours('consigner_keys_closed')} > bool 0) > 0) or 1 - min{ours('consigner_sealer_up')}"
         f" or max{ours('consigner_keys_closed')} or vector(-1)",
         NONE_IS_GOOD, {**UNKNOWN, 0: "Open", 1: "Sealer down", 2: "Some closed"}),
    stat("First certificate ends in", "The earliest end of a listener's certificate or CA, at any node.",
         f"clamp_min(min{CERTIFICATES} - time(), 0) or vector(-1)",
         ("red", 2 * 86400, "orange", 14 * 86400, "green"), {**UNKNOWN, 0: "Ended"}, unit="s"),
    stat("Fullest disk", "By default a node warns at 80 % and is no longer ready at 95 %.",
         f"max{ours('consigner_disk_used_percent')} or vector(-1)",
         ("red", 0, "green", 80, "orange", 95, "red"), UNKNOWN, unit="percent"),
    stat("Fullest outbox", "Archive rows on a node, of their share of its disk. Signing goes on until the disk is full.",
         f"max{ours('consigner_outbox_bytes / (consigner_outbox_limit_bytes > 0)')}"
         f" or 0 * max{ours('consigner_outbox_bytes')} or vector(-1)",
         ("red", 0, "green", 0.5, "orange", 0.8, "red"), UNKNOWN, unit="percentunit"),
    table("Which validators are idle", "Up to 100 of them. `consigner keys list --idle` names all, with the reason.",
          f"(max by (pubkey) (consigner_validator_idle and on (job, instance) {READY}) and on () {IDLE} > 0)"
          f" or on () {IDLE} or on () vector(-1)",
          {"pubkey": "Public key", "Value": "State"}, NONE_IS_GOOD, {**UNKNOWN, 0: "None idle", 1: "Idle"}, (24, 5)),
]

FIRING = 'ALERTS{alertname=~"Consigner.*", alertstate="firing"'
STATE = ours('1 + consigner_ready * ignoring (role) (1 + consigner_raft_role{role="leader"})')
NODES = [
    timeline("Nodes", "Each node's state. A node that is down is shown for an hour.",
             f"max by (instance) {STATE} or 0 * max by (instance) (last_over_time({INFO}[1h]))",
             NODE, {0: ("Down", "red"), 1: ("Not ready", "orange"), 2: ("Ready", "green"), 3: ("Leader", "blue")}),
    timeline("Alerts", "The shipped rules that fire, if this Prometheus has loaded them.",
             f'max by (alertname) ({FIRING}, cluster_id="$cluster"}} or {ours(FIRING + "}", "1h")})',
             "{{alertname}}", {1: ("Firing", "red")}),
]

DUTIES = [
    graph("Signatures", "Signatures that left any node, by type.", "reqps",
          {"{{type}}": "sum by (type) " + rate('consigner_sign_requests_total{outcome="signed"}') + " > 0"}, empty="None"),
    graph("Requests without a signature", "By outcome. Redirects are left out: the leader answers those.", "reqps",
          {"{{outcome}}": "sum by (outcome) " + rate('consigner_sign_requests_total{outcome!~"signed|redirected"}') + " > 0"},
          empty="None"),
    graph("Refusals by slashing protection", "Answers with 412, by reason. With two clients, conflicts are normal.", "reqps",
          {"{{reason}}": f"sum by (reason) {rate('consigner_refusals_total')} > 0"}, empty="None"),
    graph("Time to answer, 99th percentile", "Over the last minute, by type, at the slowest node.", "s",
          {"{{type}}": "max by (type) " + ours('consigner_sign_duration_seconds{quantile="0.99"} > 0')}, 1, "No requests"),
    graph("Requests by node", "All sign requests: shows how clients and balancers spread them.", "reqps",
          {NODE: f"sum by (instance) {rate('consigner_sign_requests_total')}"}),
    graph("Duties that a sidecar failed", "By sidecar, of any cluster. The nodes may never have seen these requests.", "reqps",
          {NODE: "rate(consigner_connect_duties_failed_total[$__rate_interval]) > 0"}, empty="None"),
    graph("Overload", "Requests shed with 503 or limited with 429, by the limit that was reached.", "reqps",
          {"shed: {{limit}}": f"sum by (limit) {rate('consigner_requests_shed_total')}",
           "limited: {{used_up}}": f"sum by (used_up) {rate('consigner_requests_limited_total')}"}, empty="None"),
    graph("Held keys", "Keys that wait for doppelganger protection. Those that are overdue or blocked need you.", "short",
          {"held": f"max{ours('consigner_keys_held')}", "overdue": f"max{ours('consigner_keys_held_overdue')}",
           "blocked": f"max{ours('consigner_keys_blocked')}"}),
]

RAFT = [
    graph("Term", "Rises with every change of leader.", "none", {NODE: ours("consigner_raft_term")}),
    graph("Entries behind", "Behind the highest commit index. Nodes are scraped at different moments, so only a lag that "
          "grows matters.", "short",
          {NODE: f"clamp_min(scalar(max{ours('consigner_raft_commit_index')}) - {ours('consigner_raft_applied_index')}, 0)"}),
    graph("Agreement, 99th percentile", "From a proposal until it is applied: disks and the round trip to a quorum.", "s",
          {NODE: ours('consigner_agreement_duration_seconds{quantile="0.99"} > 0')}, empty="No proposals"),
    graph("Round trips", "Between nodes. The line ends while a peer does not answer.", "s",
          {"{{instance}} to node {{node}}": ours("consigner_peer_round_trip_seconds > 0")}, 0.3, "No peers"),
    graph("Lost probes", "The share of probes between nodes that are lost or late.", "percentunit",
          {"{{instance}} to node {{node}}": ours("consigner_peer_probe_loss_ratio")}, 0.25, "No peers"),
    graph("Elections", "Elections in which a node stood in five minutes. More than one for a lost leader means that they "
          "fail.", "short", {NODE: ours("round(increase(consigner_elections_total[5m]))")}),
]

DISKS = [
    graph("Disk used", "The file system of the data directory.", "percent", {NODE: ours("consigner_disk_used_percent")}, 80),
    graph("Data directory", "What takes the space, on the node where each part is largest.", "bytes",
          {"{{part}}": f"max by (part) {ours('consigner_data_bytes')}"}),
    graph("Time of an fsync", "The mean for the Raft log. Every block and attestation waits for a quorum's.", "s",
          {NODE: f"{rate('consigner_log_fsync_microseconds_total')} / ({rate('consigner_log_fsyncs_total')} > 0) / 1e6"},
          0.3, "No writes"),
]

KEYS = [
    graph("Keys", "Open keys sign. A node answers 503 for closed ones.", "none",
          {"open on {{instance}}": ours("signing_signers_loaded_count"),
           "closed on {{instance}}": ours("consigner_keys_closed > 0")}),
    graph("Sealers", "1 while a sealer opens its data keys. At 0, restart nothing.", "bool_yes_no",
          {"{{sealer}} on {{instance}}": ours("consigner_sealer_up")}),
    graph("Calls to key services", "Calls to KMS, Vault and secret stores, by outcome.", "reqps",
          {"{{sealer}}: {{outcome}}": f"sum by (sealer, outcome) {rate('consigner_sealer_calls_total')}"}, empty="None"),
    graph("Keyholders", "Since the node's start. A node signs nothing while its keyholder is down.", "none",
          {"up on {{instance}}": ours("consigner_keyholder_up"),
           "restarts on {{instance}}": ours("consigner_keyholder_connections_total - 1 > 0"),
           "refused on {{instance}}: {{reason}}": ours("consigner_keyholder_refusals_total > 0")}, empty="No keyholder"),
]

ARCHIVE = [
    graph("Archive lag", "The age of the oldest entry that Postgres lacks.", "s",
          {NODE: ours("consigner_archive_lag_seconds")}, 900, "No Postgres"),
    graph("Outbox", "Rows that wait for Postgres; without it, the whole archive.", "bytes",
          {NODE: ours("consigner_outbox_bytes")}),
    graph("Export", "Rows written to Postgres, and errors by class. `consigner archive status` has the reason.", "cps",
          {"rows": f"sum{rate('consigner_archive_rows_total')}",
           "error: {{class}}": f"sum by (class) {rate('consigner_archive_errors_total')} > 0"}, empty="No Postgres"),
]

LISTENERS = [
    graph("Open connections", "On all nodes, by listener.", "short",
          {"{{door}}": f"sum by (door) {ours('consigner_door_connections_open')}"}),
    graph("Connections turned away", "Failed TLS handshakes, and connections refused for their address or for lack of room.",
          "cps",
          {"{{door}}: handshake": f"sum by (door) {rate('consigner_door_handshakes_failed_total')} > 0",
           "{{door}}: address": f"sum by (door) {rate('consigner_door_address_refused_total')} > 0",
           "{{door}}: full": f"sum by (door) {rate('consigner_door_refused_full_total')} > 0"}, empty="None"),
    graph("Certificates end in", "The earliest end on any node, by listener; `crl` is a revocation list.", "s",
          {"{{door}}: {{what}}": f"min by (door, what) {ours('consigner_tls_certificate_expiry_seconds')} - time()"}),
]

PROCESS = [
    graph("CPU", "100 % is one core.", "percentunit", {NODE: rate("process_cpu_seconds_total")}),
    graph("Memory", "Resident memory.", "bytes", {NODE: ours("process_resident_memory_bytes")}),
    graph("File descriptors", "Open ones, of the limit.", "percentunit",
          {NODE: ours("process_open_fds / process_max_fds")}, 0.8),
    graph("Uptime", "Since the process started, with its version.", "s",
          {"{{instance}}, {{version}}":
           ours("(time() - process_start_time_seconds) * on (job, instance) group_left (version) process_release")}),
    graph("Clock", "Each node's clock, less that of Prometheus.", "s",
          {NODE: ours("(consigner_clock_seconds - timestamp(consigner_clock_seconds))")}, 2),
    graph("Lost lines", "Lines that the log or the audit log could not take.", "cps",
          {"log of {{instance}}": rate("consigner_log_lines_dropped_total") + " > 0",
           "audit log of {{instance}}": rate("consigner_audit_left_out_total") + " > 0"}, empty="None"),
]

ROWS = {
    "Now": NOW, "Nodes and alerts": NODES, "Duties": DUTIES, "Raft": RAFT, "Disks": DISKS, "Keys": KEYS, "Archive": ARCHIVE,
    "Listeners": LISTENERS, "Process": PROCESS,
}


def layout():
    """All panels with their places, left to right under the heading of their row."""
    x = top = bottom = 0
    for title, panels in ROWS.items():
        heading = {"type": "row", "title": title, "collapsed": False, "panels": [], "gridPos": {"w": COLUMNS, "h": 1}}
        for each in [heading, *panels]:
            size = each["gridPos"]
            if x + size["w"] > COLUMNS:
                x = 0
                top = bottom
            yield {**each, "gridPos": {"x": x, "y": top, **size}}
            x += size["w"]
            bottom = max(bottom, top + size["h"])


def main():
    """Prints a panel to a line, so that a diff shows which ones changed."""
    head = {
        "uid": "consigner", "title": "Consigner",
        "description": "Does the cluster sign, and if not, why? See also docs/runbooks/troubleshooting.md in the manual.",
        "tags": ["consigner"], "schemaVersion": 39, "editable": True, "graphTooltip": 1, "refresh": "30s",
        "time": {"from": "now-3h", "to": "now"},
        "templating": {"list": [
            {"type": "datasource", "name": "datasource", "label": "Data source", "query": "prometheus", "refresh": 1},
            {"type": "query", "name": "cluster", "label": "Cluster", "datasource": SOURCE, "refresh": 2, "sort": 1,
             "query": "label_values(consigner_cluster_info, cluster_id)"},
        ]},
    }
    panels = [json.dumps({"id": number, **each}) for number, each in enumerate(layout(), 1)]
    print("{")
    for name, value in head.items():
        print(f'  "{name}": {json.dumps(value)},')
    print('  "panels": [\n    ' + ",\n    ".join(panels) + "\n  ]\n}")


if __name__ == "__main__":
    main()
