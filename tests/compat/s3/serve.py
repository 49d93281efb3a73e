"""Runs an S3 server (moto) on loopback that checks signatures. It has the bucket `backups`.

Usage: serve.py PORT. Prints the access key and its secret, and ends when standard input closes.
"""

import json
import logging
import os
import sys

# The four calls below need no signature; all later ones do.
os.environ["INITIAL_NO_AUTH_ACTION_COUNT"] = "4"

import boto3
from moto.server import ThreadedMotoServer

logging.getLogger("werkzeug").setLevel(logging.ERROR)
port = int(sys.argv[1])
ThreadedMotoServer("127.0.0.1", port, verbose=False).start()

session = boto3.Session("setup", "setup", region_name="us-east-1")
iam, s3 = (session.client(name, endpoint_url=f"http://127.0.0.1:{port}") for name in ("iam", "s3"))
policy = {"Version": "2012-10-17", "Statement": [{"Effect": "Allow", "Action": "s3:*", "Resource": "*"}]}
s3.create_bucket(Bucket="backups")
iam.create_user(UserName="trireme")
iam.put_user_policy(UserName="trireme", PolicyName="all", PolicyDocument=json.dumps(policy))
key = iam.create_access_key(UserName="trireme")["AccessKey"]
print(key["AccessKeyId"], key["SecretAccessKey"], flush=True)
sys.stdin.read()
os._exit(0)
