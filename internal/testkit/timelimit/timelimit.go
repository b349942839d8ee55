// Package timelimit stretches the time limits of tests that run in real time, for a machine that is
// slow or busy. SHOAL_TEST_STRETCH is the factor. It is 1 by default, and 4 with the race detector.
package timelimit

import (
	"fmt"
	"os"
	"strconv"
	"time"
)

const variable = "SHOAL_TEST_STRETCH"

var (
	factor = mustParse(os.Getenv(variable))
	// The clock of a bubble of testing/synctest starts in the year 2000, long before this.
	aYearAgo = time.Now().AddDate(-1, 0, 0)
)

func mustParse(text string) float64 {
	if text == "" {
		return defaultFactor
	}
	f, err := strconv.ParseFloat(text, 64)
	if err != nil || !(f >= 1 && f <= 1000) {
		panic(fmt.Sprintf("%s is %q; set it to a number from 1 to 1000", variable, text))
	}
	return f
}

// Of returns how long a test waits for something that should happen within d. In virtual time that
// is d, because the machine makes no difference there.
func Of(d time.Duration) time.Duration {
	if time.Now().Before(aYearAgo) {
		return d
	}
	return time.Duration(float64(d) * factor)
}
