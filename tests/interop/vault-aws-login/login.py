"""Logs in with a request that hvac or botocore signs, for the global and a regional endpoint, and prints the policies.

Usage: login.py hvac|botocore ROLE SERVER_ID. The keys are in AWS's variables. Only VAULT_ADDR is contacted.
"""

import base64
import json
import os
import ssl
import sys
import urllib.request

LIBRARY, ROLE, SERVER_ID = sys.argv[1:]
ADDRESS, CA = os.environ["VAULT_ADDR"], os.environ["VAULT_CACERT"]
KEY = [os.environ[f"AWS_{name}"] for name in ("ACCESS_KEY_ID", "SECRET_ACCESS_KEY", "SESSION_TOKEN")]


def with_hvac(region, _host):
    import hvac

    client = hvac.Client(url=ADDRESS, verify=CA)
    return client.auth.aws.iam_login(*KEY, header_value=SERVER_ID, role=ROLE, region=region)


def with_botocore(region, host):
    from botocore.auth import SigV4Auth
    from botocore.awsrequest import AWSRequest
    from botocore.credentials import Credentials

    headers = {"Content-Type": "application/x-www-form-urlencoded; charset=utf-8", "X-Vault-AWS-IAM-Server-ID": SERVER_ID}
    request = AWSRequest("POST", f"https://{host}/", headers, "Action=GetCallerIdentity&Version=2011-06-15")
    SigV4Auth(Credentials(*KEY), "sts", region).add_auth(request)
    request = request.prepare()
    parts = {"url": request.url, "body": request.body, "headers": json.dumps(dict(request.headers))}
    login = {f"iam_request_{name}": base64.b64encode(text.encode()).decode() for name, text in parts.items()}
    login.update(role=ROLE, iam_http_request_method="POST")
    context = ssl.create_default_context(cafile=CA)
    context.verify_flags &= ~ssl.VERIFY_X509_STRICT
    with urllib.request.urlopen(f"{ADDRESS}/v1/auth/aws/login", json.dumps(login).encode(), context=context) as response:
        return json.load(response)


log_in = {"hvac": with_hvac, "botocore": with_botocore}[LIBRARY]
for endpoint in [("us-east-1", "sts.amazonaws.com"), ("eu-west-1", "sts.eu-west-1.amazonaws.com")]:
    print(*log_in(*endpoint)["auth"]["policies"])
