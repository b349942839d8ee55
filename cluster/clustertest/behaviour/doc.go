// Package behaviour tests what clients and operators see of clusters in everyday use, in virtual
// time. Most tests also run against a single broker. It has only tests:
//
//	behaviour, websocket_*  the rules of MQTT, with each client on another node
//	flow_*                  the order and the pace in which a client gets its messages
//	loads_*                 slow subscribers, bursts and backlogs, with default settings
//	operate_*               listing, explaining, tracing and changing clients
//	backup_*                backups and restores
package behaviour
