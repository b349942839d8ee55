// Package probe asks the nodes at the addresses that a Discovery lists for their descriptions. So
// a Discovery must only know addresses, and may list nodes that are not running. Names,
// incarnations and attributes come from the nodes themselves, and a node is live while it answers.
package probe
