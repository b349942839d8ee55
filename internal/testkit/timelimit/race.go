//go:build race

package timelimit

const defaultFactor = 4
