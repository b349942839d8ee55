//go:build !unix

package admission

func lowestFreeFile() int { return 0 }
