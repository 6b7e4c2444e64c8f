#!/usr/bin/env python3
"""Verifies a file written by `conclave audit export` or `archive`, without using any of Conclave's code.

Requires the `cryptography` package. docs/reference/audit-formats.md describes the formats.
"""
import argparse, base64, hashlib, hmac, json, struct, sys
from time import time as wall_time
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

PREIMAGE = struct.Struct(">BQIHQBBB48s16sIQ16sIQ32s32s")
ACTIONS = """get info list put create-version activate delete-version delete restore move configure reseal audit-read
operate login prune grant redeem renew refill revoke""".split()
OUTCOMES = "done not-found denied refused abandoned".split()
HEAD = set("conclave_audit_bundle checkpoint secret since_ms until_ms leaves place_proof pruned continues scope".split())
SCOPE = set("store actions outcome partial receipts".split())
RECORD = set("leaf time_ms action outcome preimage proof opening".split())
AGGREGATED = """a burst of denied requests for different secrets shares one aggregated entry, which is in no secret's bundle; \
an export of the period has such entries"""


def sha256(*parts):
    return hashlib.sha256(b"".join(parts)).digest()


def read(line, fields):
    """Parses JSON strictly, so that no content escapes verification: no unknown or duplicate fields, and only integers."""
    def once(pairs):
        if len(dict(pairs)) < len(pairs):
            sys.exit("a JSON field occurs twice")
        return dict(pairs)
    no_number = lambda text: sys.exit(f"{text} is not an integer")
    value = json.loads(line, object_pairs_hook=once, parse_float=no_number, parse_constant=no_number)
    return value if value.keys() <= fields else sys.exit(f"unknown fields: {sorted(value.keys() - fields)}")


def open_checkpoint(note, verifier_keys):
    """Verifies that a majority of nodes signed a checkpoint (C2SP signed-note, tlog-checkpoint), and returns its fields."""
    keys = {(name, key_id): key for name, key_id, key in (key.split("+", 2) for key in verifier_keys)}
    text, signatures = note.split("\n\n")
    origin, size, root, *rest = text.split("\n")
    # A restore gives the log a new name and new keys. A user who verifies entries from before and after passes both
    # sets.
    keys = {(name, key_id): key for (name, key_id), key in keys.items() if name.split("/")[:2] == origin.split("/")}
    if not keys:
        sys.exit("the checkpoint and the keys belong to different logs")
    signers = set()
    for line in signatures.splitlines():
        _, name, signature = line.split(" ")
        signature = base64.b64decode(signature)
        key = keys.get((name, signature[:4].hex()))
        if key:
            key = Ed25519PublicKey.from_public_bytes(base64.b64decode(key)[1:])
            key.verify(signature[4:], (text + "\n").encode())
            signers.add(name)
    # Every node has the log's shared key, so its signature is accepted only if no node keys are given.
    nodes = {name for name, _ in keys} - {origin} or {origin}
    if 2 * len(signers & nodes) <= len(nodes):
        sys.exit(f"{len(signers & nodes)} of the {len(nodes)} given keys signed the checkpoint, which is not a majority")
    fields = dict(line.split(" ") for line in rest)
    # The logs that this one continues, and how many entries it inherits from each.
    before = dict(line.split(" ")[1].rsplit(":", 1) for line in rest if line.startswith("continues "))
    places, first, gone = base64.b64decode(fields["places"]), int(fields["first"]), int(fields["gone_until_ms"])
    return origin, int(size), base64.b64decode(root), places, first, gone, {origin: size, **before}


def root_of(leaf, number, size, path):
    """RFC 9162, section 2.1.3.2: computes the root from a leaf and its audit path."""
    last, hash = size - 1, leaf
    for sibling in path:
        if last == 0:
            return None
        if number % 2 or number == last:
            hash = sha256(b"\1", sibling, hash)
            while number % 2 == 0 and number:
                number, last = number // 2, last // 2
        else:
            hash = sha256(b"\1", hash, sibling)
        number, last = number // 2, last // 2
    return hash if last == 0 else None


def continues(old_size, old_root, size, root, proof):
    """RFC 9162, section 2.1.4.2: verifies that a tree extends an earlier one."""
    if old_size >= size:
        return (old_size, old_root) == (size, root)
    old, last = old_size - 1, size - 1
    path = proof if old_size & old else [old_root] + proof
    while old % 2:
        old, last = old // 2, last // 2
    old_hash = hash = path[0] if path else None
    for sibling in path[1:]:
        if last == 0:
            return False
        if old % 2 or old == last:
            old_hash, hash = sha256(b"\1", sibling, old_hash), sha256(b"\1", sibling, hash)
            while old % 2 == 0 and old:
                old, last = old // 2, last // 2
        else:
            hash = sha256(b"\1", hash, sibling)
        old, last = old // 2, last // 2
    return last == 0 and (old_hash, hash) == (old_root, root)


def root_of_places(place, count, last_leaf, siblings):
    """Computes the root of the `places` map, which has each secret's last entry, from one such entry and its proof."""
    path = sha256(place)
    bits = "".join(f"{byte:08b}" for byte in path)
    hash = sha256(b"\0", path, struct.pack(">Q", count), last_leaf)
    for bit, sibling in reversed(list(zip(bits, siblings))):
        hash = sha256(b"\1", sibling, hash) if bit == "1" else sha256(b"\1", hash, sibling)
    return hash


def is_forged(plain, preimage):
    """Whether an entry's caller details were created for a different operation, which would attribute this one falsely."""
    _, _, _, _, _, action, _, _, place, _, version, node, principal, attempts, *_ = PREIMAGE.unpack(preimage)
    named = [sha256(place, struct.pack(">IQ16sI", number, node, principal, attempts))[:16].hex() for number in (version, 0)]
    return plain.get("action", ACTIONS[action]) != ACTIONS[action] or plain.get("operation", named[0]) not in named


def is_about(plain, store, secret):
    """Whether an entry's details name this secret. `store` is the mount's accessor, after its namespace if it has one."""
    namespace, _, mount = store.rpartition("/")
    return (plain.get("namespace"), plain.get("store"), plain.get("name")) == (namespace, mount, secret)


def open_receipt(line, head, store, size, root):
    """Returns the receipt in an entry, if the entry is proven and is about the bundle's secret and period."""
    preimage, number, text = base64.b64decode(line["preimage"]), line["leaf"], line["opening"]["plain"]
    proof = [base64.b64decode(hash) for hash in line["proof"]]
    if not 0 <= number < size or root_of(sha256(b"\0", preimage), number, size, proof) != root:
        return None
    fields, plain, prefix = PREIMAGE.unpack(preimage), json.loads(text), "audit export "
    if hmac.digest(base64.b64decode(line["opening"]["salt"]), text.encode(), "sha256") != fields[-1]:
        return None
    if ACTIONS[fields[5]] != "audit-read" or is_forged(plain, preimage) or not is_about(plain, store, head["secret"]):
        return None
    if not plain.get("detail", "").startswith(prefix + "{"):
        return None
    receipt = json.loads(plain["detail"][len(prefix):])
    return receipt if all(receipt["selection"][end] == head.get(end) for end in ("since_ms", "until_ms")) else None


def listed(note, name):
    """The numbers in each of a checkpoint's lines with this name."""
    lines = note.split("\n\n")[0].split("\n")
    return [tuple(map(int, line.split(" ")[1].split(":"))) for line in lines if line.startswith(name + " ")]


def date_of(corrections, time):
    """The date by which a period selects a logged time. An entry that is dated after a later correction is placed just before it."""
    date = time - max((offset for start, offset, _, _ in corrections if start <= time), default=0)
    return min([date] + [start - offset - 1 for start, offset, _, _ in corrections if start > time])


def earliest_date_of(corrections, time):
    """The earliest real time of an entry. One that is dated late can be from any time since the cluster's time became wrong."""
    starts = [max(misdated - offset, 0) for start, offset, ahead, misdated in corrections if ahead > 0 and misdated <= time < start]
    return min([date_of(corrections, time)] + starts)


def dates_of(head):
    """A header's period, which is in logged times, as dates."""
    corrections, since = listed(head["checkpoint"], "corrected"), head.get("since_ms", 0)
    return since and date_of(corrections, since - 1) + 1, date_of(corrections, head.get("until_ms", float("inf")))


def find_gaps(head, logs, origin, entries):
    """Describes what a bundle cannot show, however complete it is. `entries` are its proven leaf indexes and logged times."""
    corrections = listed(head["checkpoint"], "corrected")
    (since, until), gaps = dates_of(head), []
    restores = [int(records) for log, records in logs.items() if log != origin]
    for position, records in enumerate(restores):
        # A checkpoint lists 16 restores at most, so the oldest of 16 stands for all earlier ones.
        has_earlier = position == 0 and len(restores) >= 16
        is_after = not has_earlier and any(number < records and earliest_date_of(corrections, time) >= until for number, time in entries)
        is_before = any(number >= records and date_of(corrections, time) < since for number, time in entries)
        is_in_part = "leaves" not in head or head["leaves"]["start"] <= records < head["leaves"]["end"]
        if is_in_part and not is_after and not is_before:
            gaps.append(f"the cluster was restored or recovered with the log's first {records} records, so any that had followed them are lost")
    for start, offset, ahead, misdated in corrections:
        first, last = max(misdated - offset, 0), start - offset - min(ahead, 0)
        shifts = (0, max(ahead, 0)) if "until_ms" in head else (0,)
        if not (since <= first and last < until) and any(since <= last + shift and first + shift < until for shift in shifts):
            gaps.append(f"the cluster's time was wrong, so records that were logged from {first or 'the start of the log'} to {last} may be misdated")
    now, last = wall_time() * 1000, max((date_of(corrections, time) for _, time in entries), default=0)
    checkpoint_date = date_of(corrections, listed(head["checkpoint"], "time_ms")[0][0])
    if since <= now and until <= last and last > now + 30_000:
        gaps.append("the entry after the period is dated in the future, so records that were logged in the period may be dated after it")
    elif checkpoint_date > now + 30_000 and until > now and "leaves" not in head:
        gaps.append("the checkpoint is dated in the future by this host's clock, so the bundle ends before that date, and its records may be dated late")
    return gaps


def verify_selection(key, members, allow_pruned):
    """Verifies that the file has every secret that the cluster found for a selection, according to the receipts."""
    selection, found = json.loads(key)[0], len({(store, secret) for store, secret, _, _ in members})
    name, (gone, gone_date) = selection["description"], max(gone for _, _, gone, _ in members)
    is_pruned = selection["scanned"] and gone > 0 and gone >= (selection["since_ms"] or 0)
    if found != selection["secrets"]:
        print(f"{name} matched {selection['secrets']} secrets, but the file has {found} of them")
    elif is_pruned:
        print(f"{name} may match more than these {found} secrets: the log was pruned up to {gone_date}")
    elif all(is_whole for *_, is_whole in members):
        print(f"all secrets that the cluster found for {name} at {selection['time_ms']}: {found}")
    return found == selection["secrets"] and (allow_pruned or not is_pruned)


def verify(bundle, keys, previous, options, selections, all_gaps):
    """Verifies one bundle, given as lines. Returns whether it has no fault, and adds to `selections` and `all_gaps`."""
    decoded = lambda hashes: [base64.b64decode(hash) for hash in hashes]
    head, *lines, end = bundle
    head, lines, end = read(head, HEAD), [read(line, RECORD) for line in lines], read(end, {"records"})
    origin, size, root, places, first_left, gone_until_ms, logs = open_checkpoint(head["checkpoint"], keys)
    secret, since, until = head.get("secret"), head.get("since_ms", 0), head.get("until_ms", float("inf"))
    corrections = listed(head["checkpoint"], "corrected")
    date = lambda time: date_of(corrections, time)
    part = head.get("leaves", {"start": first_left, "end": size})  # of an archive
    if "leaves" in head and {"secret", "since_ms", "until_ms", "scope"} & head.keys():
        sys.exit("the bundle has both a range of entry numbers and a filter")
    scope = read(json.dumps(head.get("scope", {})), SCOPE)
    store, is_partial = scope.get("store", "secret"), "partial" in scope
    actions, outcomes = scope.get("actions") or ACTIONS, [scope["outcome"]] if "outcome" in scope else OUTCOMES
    if not (set(actions) <= set(ACTIONS) and set(outcomes) <= set(OUTCOMES)):
        sys.exit("the bundle has an unknown action or outcome")
    if is_partial if secret else {"store", "receipts"} & scope.keys():
        sys.exit("the bundle's scope does not fit its secret")
    selected, is_named, proven, key_calls, window_reads = 0, False, [], [], []
    faults, seen, outside, gone, commitments = [], [], [0, 0], None, set()
    if end.get("records") != len(lines):
        faults.append("the bundle is truncated")
    if previous:
        old_log, old_size, old_root, *_ = open_checkpoint(previous, keys)
        proof = decoded(head.get("continues", {}).get("proof", []))
        if old_size > int(logs.get(old_log, -1)) or not continues(old_size, old_root, size, root, proof):
            faults.append("the log is not proven to extend the earlier checkpoint")
    for line in lines:
        preimage, number = base64.b64decode(line["preimage"]), line["leaf"]
        leaf = sha256(b"\0", preimage)
        if not 0 <= number < size or root_of(leaf, number, size, decoded(line["proof"])) != root:
            faults.append(f"record {number} was altered or added")
            continue
        _, _, _, _, time, action, outcome, _, place, _, _, _, _, attempts, count, before, commitment = PREIMAGE.unpack(preimage)
        if (line["time_ms"], line["action"], line["outcome"]) != (time, ACTIONS[action], OUTCOMES[outcome]):
            faults.append(f"record {number} was re-dated, or its action or outcome altered")
        is_neighbour = not since <= time < until
        outside[time >= until] += is_neighbour
        is_selected = ACTIONS[action] in actions and OUTCOMES[outcome] in outcomes
        selected += is_selected and not is_neighbour
        plain = {}
        if "opening" in line:
            salt, text = base64.b64decode(line["opening"]["salt"]), line["opening"]["plain"]
            plain = json.loads(text)
            if hmac.digest(salt, text.encode(), "sha256") != commitment:
                faults.append(f"record {number} was altered: its caller, address or subject differs from what was logged")
        elif commitment != bytes(32) and is_selected and (secret or not is_neighbour):
            faults.append(f"record {number} has no caller, address or subject")
        is_withheld, is_named = "opening" not in line and not is_selected, is_named or bool(plain)
        if secret and (not (is_withheld or is_about(plain, store, secret)) or seen and seen[-1][2] != place):
            faults.append(f"record {number} is not about this secret")
        if plain and (is_forged(plain, preimage) or commitment in commitments):
            faults.append(f"record {number} is forged: its caller was copied from another record")
        if "key_use" in plain and is_selected and not is_neighbour and OUTCOMES[outcome] == "done":
            key_calls.append(plain.get("attempts", 1))
        if "repeated_reads" in plain and is_selected and not is_neighbour and OUTCOMES[outcome] == "done":
            window_reads.append(plain.get("attempts", attempts))
        commitments.add(commitment)
        proven.append((number, time))
        seen.append((count if secret else number, time, place, leaf, before))
    start, end = dates_of(head)
    about = f"{start or 'the start'} to {'the end' if end == float('inf') else end}"
    about += "".join(f", {field} {scope[field]}" for field in ("actions", "outcome") if field in scope)
    if key_calls:
        about += f" ({len(key_calls)} are uses of keys and count {sum(key_calls)} calls; a window's last calls may be uncounted)"
    if window_reads:
        about += f" ({len(window_reads)} are of repeated reads and count {sum(window_reads)} reads; a window's reads may be uncounted)"
    gaps = find_gaps(head, logs, origin, proven)
    all_gaps += gaps
    if secret and "denied" in outcomes:
        all_gaps.append(AGGREGATED)
        # Such entries are about no single secret, so they are missing only from a claim about denials.
        gaps += [AGGREGATED] if "outcome" in scope else []
    lost = listed(head["checkpoint"], "lost")  # first leaf, end leaf, and the times of the first and last entries
    # The first leaf from a number on that is not lost. A secret's lost numbers are not known.
    skip = lambda number: number if secret else next((end for first, end, _, _ in lost if first <= number < end), number)
    is_lost_between = lambda before, after: secret and any(max(first, before + 1) < min(end, after) for first, end, _, _ in lost)
    leaves, losses = {position: number for (position, *_), (number, _) in zip(seen, proven)}, []
    for first, end, first_ms, last_ms in lost:
        is_in_part = first < part["end"] and part["start"] < end
        if (is_in_part or "leaves" not in head) and since <= last_ms and first_ms < until:
            gaps.append(f"records {first} to {end - 1} were recorded as lost")
            all_gaps.append(gaps[-1])
            losses += gaps[-1:] if is_in_part and not secret else []
    if is_partial:
        faults += [] if options.allow_partial else ["the bundle was filtered, so it cannot be proven complete"]
        if any(before[0] >= after[0] for before, after in zip(seen, seen[1:])):
            faults.append("records are out of order or duplicated")
        print("\n".join(faults) or f"{selected} records, {about}: unaltered, but NOT PROVEN COMPLETE")
        return not faults
    if secret and not is_named:
        faults.append("no record is shown to be about this secret")
    if not seen or max(outside) > 1:
        sys.exit("the bundle has no entry, or more than one entry on a side of its time range")
    for before, after in zip(seen, seen[1:]):
        if after[0] > before[0] + 1 and is_lost_between(leaves[before[0]], leaves[after[0]]):
            losses.append(f"after record {before[0]} comes {after[0]}, where records were recorded as lost")
        elif after[0] != skip(before[0] + 1):
            faults.append(f"after record {before[0]} comes {after[0]}: some are missing, out of order or duplicated")
    first, last = seen[0], seen[-1]
    if first[1] >= since:  # otherwise this entry precedes the time range and proves that its start is complete
        pruned = base64.b64decode(head.get("pruned", ""))  # the pruned entry that the first one links to
        is_pruned = secret and sha256(b"\0", pruned) == first[4] and PREIMAGE.unpack(pruned)[4] <= gone_until_ms
        if first[0] > 1 and not is_pruned and is_lost_between(-1, leaves[first[0]]):
            losses.append(f"the first record is {first[0]}, after records were recorded as lost")
        elif first[0] != skip(1 if secret else part["start"]) and not is_pruned:
            faults.append(f"records before {first[0]} are missing")
        if "leaves" not in head:
            gone = PREIMAGE.unpack(pruned)[4] if is_pruned else 0 if secret else gone_until_ms
    if last[1] < until:  # likewise for the end of the range
        proof = decoded(head.get("place_proof", []))
        if secret and root_of_places(last[2], last[0], last[3], proof) != places or not secret and not last[0] < part["end"] <= skip(last[0] + 1):
            faults.append("the last record is missing")
    faults += [] if options.allow_lost else losses
    is_pruned, gone = gone and gone >= since, gone and date(gone)
    if is_pruned and not options.allow_pruned:
        faults.append(f"records up to {gone} were pruned, or were written before the log had proofs")
    receipts = [open_receipt(line, head, store, size, root) for line in scope.get("receipts", [])]
    if None in receipts:
        faults.append("a receipt is not that of an export of this secret and period")
    receipts = [receipt for receipt in receipts if receipt]
    for receipt in receipts:
        key = json.dumps([receipt["selection"], actions, outcomes], sort_keys=True)
        selections.setdefault(key, []).append((store, secret, (gone_until_ms, date(gone_until_ms)), not faults))
    # Only a receipt proves the path of another mount. Several mounts can have had it, so the accessor is printed too.
    path = receipts[0]["path"] if receipts else f"secret/{secret}" if store == "secret" else json.dumps(secret)
    name = "all" if not secret else path if store == "secret" else f"{path} (mount {store})"
    about += f", numbers {first[0]} to {last[0]}" if "leaves" in head else ""
    verdict = f"complete except for those pruned up to {gone}" if is_pruned else "all there"
    if gaps or losses:
        verdict = "unaltered, but INCOMPLETE" + (f" and pruned up to {gone}" if is_pruned else "")
    print("\n".join(faults) or f"{selected} records about {name}, {about}: {verdict}")
    return not faults


def main():
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("bundle")
    parser.add_argument("keys", nargs="+", help="the output of `conclave audit key`")
    parser.add_argument("--previous", type=argparse.FileType(), help="a checkpoint that the log must continue")
    parser.add_argument("--allow-pruned", action="store_true", help="accept that older entries were pruned")
    parser.add_argument("--allow-partial", action="store_true", help="accept an export that cannot be proven complete")
    parser.add_argument("--allow-lost", action="store_true", help="accept that an operator recorded entries as lost")
    options = parser.parse_args()
    bundles, selections, gaps = [], {}, []
    for line in open(options.bundle, encoding="utf-8"):
        if not bundles or "conclave_audit_bundle" in json.loads(line):
            bundles.append([])
        bundles[-1].append(line)
    previous = options.previous and options.previous.read()
    whole = [verify(bundle, " ".join(options.keys).split(), previous, options, selections, gaps) for bundle in bundles]
    whole += [verify_selection(key, members, options.allow_pruned) for key, members in selections.items()]
    # A fault says more than a gap does, so gaps are listed only for a file that has none.
    for gap in dict.fromkeys(gaps if all(whole) else []):
        print(f"GAP: {gap}")
    return 0 if whole and all(whole) else 1


if __name__ == "__main__":
    sys.exit(main())
