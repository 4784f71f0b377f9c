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
  secrets: [password, admin-token, cluster-secret]
  healthcheck:
    test: [CMD, curl, --fail, --silent, "http://127.0.0.1:7401/readyz?synced"]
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
  quorate-1:
    <<: *replica
    hostname: quorate-1
    networks:
      default:
        aliases: [quorate, quorate-1.quorate]
    volumes: ["data-1:/var/lib/quorate"]
  quorate-2:
    <<: *replica
    hostname: quorate-2
    networks:
      default:
        aliases: [quorate, quorate-2.quorate]
    volumes: ["data-2:/var/lib/quorate"]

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
