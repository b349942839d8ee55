# The settings of Shoal. As installed, only programs on this machine can connect.
#
#   sudo -u shoal shoal -conf /etc/shoal/shoal.yml -check    finds mistakes
#   sudo systemctl reload shoal                              applies changes, and logs which
#
# /usr/share/doc/shoal/docs/configuration.md describes every key.

# Sessions, queued and retained messages, and the token that shoalctl uses.
data-dir: /var/lib/shoal

# Where clients connect. Each listener asks its sources of users, in order.
listeners:
  - address: tcp://127.0.0.1:1883
    sources: [anonymous] # admits everybody, so keep it on 127.0.0.1

#  - address: tls://:8883
#    sources: [passwords]
#    tls:
#      server-cert: /etc/shoal/server.crt
#      server-key: /etc/shoal/server.key

#  - address: tls://:8884
#    sources: [certificates]
#    tls:
#      server-cert: /etc/shoal/server.crt
#      server-key: /etc/shoal/server.key
#      ca-cert: /etc/shoal/ca.crt

#sources:
#  passwords:
#    type: file
#    path: /etc/shoal/users.yml
#  certificates:
#    type: certificate
#    rules:
#      - {allow: both, topic: "devices/%u/#"}

mqtt:
  # The dashboard, the HTTP API and the metrics. "sudo shoalctl dashboard" prints a link.
  http: 127.0.0.1:8080

# With these keys the broker is a node of a cluster. Set them before its first start.
#cluster:
#  node-name: node1
#  bind-addr: 10.0.0.1
#  members: ['10.0.0.1:7946', '10.0.0.2:7946', '10.0.0.3:7946']
#  raft-expect: 3
#  secret-file: /etc/shoal/cluster.secret
