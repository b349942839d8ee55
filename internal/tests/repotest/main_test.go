package repotest

import (
	"log"
	"os"
	"testing"
)

// TestMain runs the tests in the top folder of the repository, where all their paths start.
func TestMain(m *testing.M) {
	if err := os.Chdir("../../.."); err != nil {
		log.Fatal(err)
	}
	m.Run()
}
