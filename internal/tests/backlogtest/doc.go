// Package backlogtest has no code, only two measurements that run on Linux. `make backlog` has the
// memory and the disk that the program needs for backlogs. `make fleet` has what a large fleet of
// offline devices costs, and what other clients notice of it.
package backlogtest
