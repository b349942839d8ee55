package tenancy

import (
	"errors"
	"fmt"
	"strings"

	"github.com/shoalmq/shoal/topics"
)

// CheckMountPoint returns an error unless mount is empty, or a TopicName that does not begin
// with "$".
func CheckMountPoint(mount string) error {
	if mount == "" {
		return nil
	}
	if strings.HasPrefix(mount, "$") {
		return errors.New(`a mount point must not begin with "$", which is for topics of the server`)
	}
	if err := topics.ValidateName(mount); err != nil {
		return fmt.Errorf("a mount point is the beginning of topic names: %w", err)
	}
	return nil
}
