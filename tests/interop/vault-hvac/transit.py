"""hvac, unmodified, against the transit engine. With the argument `before` it saves the results of the keys `orders` and
`releases` in the working directory. With `after` it checks them, and expects that the keys have been rotated."""

import base64
import json
import sys
from pathlib import Path

import hvac

RESULTS = Path("results.json")
MESSAGES = [base64.b64encode(text.encode()).decode() for text in ("größe", "", "third")]


def before(transit: hvac.api.secrets_engines.Transit) -> None:
    batch = transit.encrypt_data("orders", batch_input=[{"plaintext": message} for message in MESSAGES])
    results = {
        "ciphertexts": [item["ciphertext"] for item in batch["data"]["batch_results"]],
        "data_key": transit.generate_data_key("orders", "plaintext")["data"],
        "hmac": transit.generate_hmac("orders", MESSAGES[0])["data"]["hmac"],
        "signature": transit.sign_data("releases", MESSAGES[0])["data"]["signature"],
    }
    RESULTS.write_text(json.dumps(results))


def after(transit: hvac.api.secrets_engines.Transit) -> None:
    results = json.loads(RESULTS.read_text())
    batch = transit.decrypt_data("orders", batch_input=[{"ciphertext": text} for text in results["ciphertexts"]])
    assert [item["plaintext"] for item in batch["data"]["batch_results"]] == MESSAGES
    rewrapped = transit.rewrap_data("orders", results["data_key"]["ciphertext"])["data"]["ciphertext"]
    assert rewrapped.startswith("vault:v2:")
    assert transit.decrypt_data("orders", rewrapped)["data"]["plaintext"] == results["data_key"]["plaintext"]
    for message, is_valid in [(MESSAGES[0], True), (MESSAGES[2], False)]:
        for key, field in [("orders", "hmac"), ("releases", "signature")]:
            assert transit.verify_signed_data(key, message, **{field: results[field]})["data"]["valid"] is is_valid


if __name__ == "__main__":
    {"before": before, "after": after}[sys.argv[1]](hvac.Client().secrets.transit)
