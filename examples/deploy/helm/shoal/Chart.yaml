apiVersion: v2
name: shoal
description: Shoal, a clustered MQTT broker
type: application
version: 0.11.0
appVersion: "0.11"
