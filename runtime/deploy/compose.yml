# Three replicas on one machine. See ../docs/operations/containers.md, also for the files in ./secrets.
name: quorate

x-replica: &replica
  image: quorate
  pull_policy: never
  restart: unless-stopped
  read_only: true
  cap_drop: [ALL]
  # Longer than timeouts.drain.
  stop_grace_period: 30s
  configs:
    - source: quorate
      target: /etc/quorate/quorate.toml
  healthcheck:
    test: [CMD, curl, --fail, --silent, --cacert, /run/secrets/ca.crt, "https://127.0.0.1:7401/readyz?synced"]
    interval: 2s
    start_period: 1m

# One service each, because the containers of a scaled service have no stable name and share their volumes.
services:
  quorate-0:
    <<: *replica
    hostname: quorate-0
    networks:
      default:
        aliases: [quorate, quorate-0.quorate]
    volumes: ["data-0:/var/lib/quorate"]
    secrets:
      - password
      - admin-token
      - cluster-secret
      - ca.crt
      - { source: node-quorate-0.crt, target: node.crt }
      - { source: node-quorate-0.key, target: node.key }
  quorate-1:
    <<: *replica
    hostname: quorate-1
    networks:
      default:
        aliases: [quorate, quorate-1.quorate]
    volumes: ["data-1:/var/lib/quorate"]
    secrets:
      - password
      - admin-token
      - cluster-secret
      - ca.crt
      - { source: node-quorate-1.crt, target: node.crt }
      - { source: node-quorate-1.key, target: node.key }
  quorate-2:
    <<: *replica
    hostname: quorate-2
    networks:
      default:
        aliases: [quorate, quorate-2.quorate]
    volumes: ["data-2:/var/lib/quorate"]
    secrets:
      - password
      - admin-token
      - cluster-secret
      - ca.crt
      - { source: node-quorate-2.crt, target: node.crt }
      - { source: node-quorate-2.key, target: node.key }

volumes:
  data-0:
  data-1:
  data-2:

configs:
  quorate:
    file: quorate.toml

secrets:
  password:
    file: secrets/password
  admin-token:
    file: secrets/admin-token
  cluster-secret:
    file: secrets/cluster-secret
  ca.crt:
    file: secrets/ca.crt
  node-quorate-0.crt:
    file: secrets/node-quorate-0.crt
  node-quorate-0.key:
    file: secrets/node-quorate-0.key
  node-quorate-1.crt:
    file: secrets/node-quorate-1.crt
  node-quorate-1.key:
    file: secrets/node-quorate-1.key
  node-quorate-2.crt:
    file: secrets/node-quorate-2.crt
  node-quorate-2.key:
    file: secrets/node-quorate-2.key
