// Package loadtest has no code. The packages below it are mqttload, the load generator with which
// `make compare`, `make regression` and `make growth` measure brokers as processes. It runs on
// Linux.
//
//	mqttload   the program
//	compare    runs the rows of a table against several brokers, and writes the table and a chart
//	load       the scenarios, which check every message that arrives
//	relay      a stand-in for a broker that only copies bytes
//	evloop     an event loop on one thread
//	hist       a histogram of latencies
//	procstat   the processor time and the memory of other processes
//
// Their codec is internal/testkit/wire, which does not allocate and shares no code with the
// broker's.
package loadtest
