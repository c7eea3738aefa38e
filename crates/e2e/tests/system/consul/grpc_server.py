"""A server of gRPC's own health service, in plain text on port 9000 and with TLS on 9001.

Usage: grpc_server.py KEY CERTIFICATE STATUS_FILE

The service `shop.v1.Cart` has the status that the file names. Port 9002 has a server without the health service.
"""
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc
from grpc_health.v1 import health, health_pb2, health_pb2_grpc

key, certificate, status = map(Path, sys.argv[1:])
servicer = health.HealthServicer()

server = grpc.server(ThreadPoolExecutor(4))
health_pb2_grpc.add_HealthServicer_to_server(servicer, server)
server.add_insecure_port("127.0.0.1:9000")
server.add_secure_port("127.0.0.1:9001", grpc.ssl_server_credentials([(key.read_bytes(), certificate.read_bytes())]))
server.start()

bare = grpc.server(ThreadPoolExecutor(1))
bare.add_insecure_port("127.0.0.1:9002")
bare.start()

while True:
    if name := status.read_text():
        servicer.set("shop.v1.Cart", health_pb2.HealthCheckResponse.ServingStatus.Value(name))
    time.sleep(0.1)
