"""Resolves URIs with an SDK of PyPI, unmodified: secrets-sdk, or the later empowernow-secrets-sdk, whose module has the same
name. It reads a URI a line, as JSON, and answers a line for each: what each client of the SDK found, or its error where there is nothing.
Started by tests/product/apis/crud, which gives the node."""

import asyncio
import json
import sys
from collections.abc import Awaitable, Callable
from typing import Any

import secrets_sdk
from secrets_sdk.vault_client import VaultClient
from secrets_sdk.vault_strategies.errors import VaultSecretNotFoundError


async def main() -> None:
    clients: list[Callable[[str], Awaitable[Any]]] = [VaultClient().get_credentials]
    if hasattr(secrets_sdk, "SecretsClient"):
        clients.append(secrets_sdk.SecretsClient.create(allowed_mounts=["secret"]).resolve)
    for line in sys.stdin:
        print(json.dumps([await found(client, json.loads(line)) for client in clients]))


async def found(resolve: Callable[[str], Awaitable[Any]], uri: str) -> Any:
    try:
        return await resolve(uri)
    except (KeyError, VaultSecretNotFoundError) as error:
        return {"error": type(error).__name__}


asyncio.run(main())
