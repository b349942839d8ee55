package program

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/shoalmq/shoal/auth/password"
	"github.com/shoalmq/shoal/internal/base/textfile"
	"github.com/shoalmq/shoal/internal/server/config"
)

// shippedHash is the hash of the password "admin" in the dashboard-users.json of comqtt.
const shippedHash = "$2a$10$o8uup1NqG7xPsKyBeoILq.7aBHE/KNdNccMtSTwpf2dsHH4VfkXVO"

// dashboardUsers reads the users with the role admin from a dashboard-users.json of comqtt. It
// omits the user with the password that everybody knows, and adds a warning for each user that it
// omits.
func dashboardUsers(l *config.Loaded) (map[string]*password.Hash, error) {
	path := l.DashboardCfg.UsersFile
	if path == "" || l.MQTT.HTTP == "" {
		return nil, nil
	}
	content, err := textfile.Read(path)
	if !l.Dashboard && errors.Is(err, os.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	var list []struct {
		Username string `json:"username"`
		Hash     string `json:"hash"`
		Role     string `json:"role"`
	}
	if err := json.Unmarshal([]byte(content), &list); err != nil {
		if syntax := new(json.SyntaxError); errors.As(err, &syntax) {
			path += fmt.Sprint(":", strings.Count(content[:syntax.Offset], "\n")+1)
		}
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	users := make(map[string]*password.Hash)
	for _, u := range list {
		if u.Hash == shippedHash || !strings.EqualFold(u.Role, "admin") {
			l.Notes = append(l.Notes, fmt.Sprintf("%s: user %q cannot log in: that needs the role "+
				"admin, and another password than the one that comqtt ships", path, u.Username))
			continue
		}
		if users[u.Username] != nil {
			return nil, fmt.Errorf("%s: user %q is there twice", path, u.Username)
		}
		hash, err := password.Parse(u.Hash)
		if err != nil {
			return nil, fmt.Errorf("%s: user %s: %w", path, u.Username, err)
		}
		users[u.Username] = hash
	}
	return users, nil
}

// infoUsers has the users who may use the info listener.
type infoUsers struct {
	path    string
	hashes  sync.Map      // *password.Hash by name
	writing chan struct{} // one change of the file at a time
}

// newInfoUsers returns nil if there are no users.
func newInfoUsers(l *config.Loaded) (*infoUsers, error) {
	hashes, err := dashboardUsers(l)
	if len(hashes) == 0 {
		return nil, err
	}
	u := &infoUsers{path: l.DashboardCfg.UsersFile, writing: make(chan struct{}, 1)}
	for name, hash := range hashes {
		u.hashes.Store(name, hash)
	}
	return u, nil
}

// reload reads the file again. u may be nil: the first user needs a restart.
func (u *infoUsers) reload(l *config.Loaded) error {
	if u == nil {
		return nil
	}
	hashes, err := dashboardUsers(l)
	if err != nil {
		return err
	}
	for name := range u.hashes.Range {
		if hashes[name.(string)] == nil {
			u.hashes.Delete(name)
		}
	}
	for name, hash := range hashes {
		u.hashes.Store(name, hash)
	}
	return nil
}

// check verifies some hash for an unknown user too, so that the time does not reveal who exists.
func (u *infoUsers) check(name, pw string) bool {
	found, known := u.hashes.Load(name)
	if !known {
		u.hashes.Range(func(_, other any) bool { found = other; return false })
	}
	hash, ok := found.(*password.Hash)
	return ok && hash.Verify([]byte(pw)) && known
}

// setPassword writes the file with a new hash for a user, and keeps all its other fields.
func (u *infoUsers) setPassword(name, pw string) error {
	u.writing <- struct{}{}
	defer func() { <-u.writing }()
	text, err := password.Make(password.Bcrypt, []byte(pw))
	if err != nil {
		return fmt.Errorf("%w: %w", os.ErrInvalid, err)
	}
	hash, err := password.Parse(text)
	if err != nil {
		return err
	}
	if err := u.write(name, text); err != nil {
		//nolint:errorlint // a missing file is not a fault of the request
		return fmt.Errorf("the password is not changed: %v", err)
	}
	u.hashes.Store(name, hash)
	return nil
}

func (u *infoUsers) write(name, hash string) error {
	path, err := filepath.EvalSymlinks(u.path)
	if err != nil {
		return err
	}
	content, err := textfile.Read(path)
	if err != nil {
		return err
	}
	var list []map[string]any
	if err := json.Unmarshal([]byte(content), &list); err != nil {
		return fmt.Errorf("%s: %w", path, err)
	}
	for _, user := range list {
		if user["username"] != name {
			continue
		}
		user["hash"] = hash
		user["must_change"] = false
		user["password_set_at"] = time.Now().Unix()
		data, err := json.MarshalIndent(list, "", "  ")
		if err != nil {
			return err
		}
		return writePrivate(path, string(data)+"\n", os.Rename)
	}
	return fmt.Errorf("%s no longer has the user", path)
}
