//go:build !linux && !darwin && !freebsd

package cluster

func diskSpace(string) (total, free uint64) { return 0, 0 }
