// Package growthtest measures each feature through the interfaces that users call: MQTT, the Go
// API, HTTP and shoalctl. `make growth` runs it, on Linux.
//
// A row does its work at a usual size and at ten times that, each time with a new broker. Both the
// things and the operations on them grow, so a cost that is linear grows by ten. The larger cost is
// also divided by those of plain references.
package growthtest
