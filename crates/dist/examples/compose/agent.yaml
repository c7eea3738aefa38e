services:
  villein:
    image: villein
    restart: always
    network_mode: host
    user: "0"              # for Docker's socket and port 53
    stop_signal: SIGTERM   # the image's SIGINT would leave the cluster
    volumes:
      - /etc/villein:/etc/villein:ro
      - /var/run/docker.sock:/var/run/docker.sock
      - /run/villein:/run/villein
      - /run/villein-catalog:/run/villein-catalog
      - state:/var/lib/villein
    command:
      - agent
      - -config-dir=/etc/villein
      - -bind=${PRIVATE_IP}
      - -rpc-socket=/run/villein/rpc.sock
      - -snapshot=/var/lib/villein/snapshot

volumes:
  state:
