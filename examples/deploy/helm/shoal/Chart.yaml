apiVersion: v2
name: shoal
description: Shoal, a clustered MQTT broker
type: application
version: 0.2.0
appVersion: latest
