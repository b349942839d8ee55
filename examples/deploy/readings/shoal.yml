# Readings such as {"value": 21.5} on sensors/NAME/temperature become rows of the table readings.
# dashboard.json shows them in Grafana; see docs/bridges.md.
listeners: [{address: "tcp://127.0.0.1:1883", sources: [anonymous]}]
mqtt: {http: "127.0.0.1:8080"}
bridges:
  history:
    type: postgres
    url: postgres://shoal@127.0.0.1:5432/plant
    password: ${PASSWORD}
    table: readings
    filters: [sensors/+/temperature]
    columns:
      - {name: sensor, value: "levels[1]"}
      - {name: celsius, type: double precision, value: json.value}
