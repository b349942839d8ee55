//go:build !unix

package limits

func lowestFreeFile() int { return 0 }
