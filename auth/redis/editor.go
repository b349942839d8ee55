package redis

import (
	"context"
	"encoding/json"
	"fmt"
	"io/fs"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/redis/rueidis"

	"github.com/shoalmq/shoal/auth/password"
	"github.com/shoalmq/shoal/auth/source"
	"github.com/shoalmq/shoal/internal/base/syncx"
	"github.com/shoalmq/shoal/internal/broker/access"
)

// Editor changes the users and rules in Redis. It implements UserStore of package admin. Its errors
// match [fs.ErrNotExist] for an unknown user or rule, [fs.ErrExist] for a user who exists already,
// and [fs.ErrInvalid] for a name or a password that cannot be stored.
//
// Passwords are stored as argon2id hashes, whatever Source.Passwords is; the exception is
// password.BcryptOnly, which gives bcrypt hashes, which comqtt can read too.
type Editor struct {
	store  *store
	scheme password.Scheme
	hashes chan struct{} // one hash at a time, because each needs a processor and 19 MiB
}

// NewEditor creates an Editor for the data that [New] reads with the same configuration. It does no
// I/O. Close it after use.
func NewEditor(cfg Config) (*Editor, error) {
	s, err := newStore(cfg)
	if err != nil {
		return nil, err
	}
	e := &Editor{store: s, scheme: password.Argon2id, hashes: make(chan struct{}, 1)}
	if cfg.Source.Passwords.Algorithm == password.BcryptOnly {
		e.scheme = password.Bcrypt
	}
	return e, nil
}

// Close implements io.Closer.
func (e *Editor) Close() error { return e.store.Close() }

// refusal is an error that matches one of package fs, without its text about files.
type refusal struct {
	kind error
	text string
}

func (r refusal) Error() string { return r.text }
func (r refusal) Unwrap() error { return r.kind }

var errNoUser = refusal{fs.ErrNotExist, "user not found"}

// do sends a command with one key.
func (e *Editor) do(ctx context.Context, command, key string, args ...string,
) (rueidis.RedisMessage, error) {
	c, err := e.store.connected(ctx)
	if err != nil {
		return rueidis.RedisMessage{}, err
	}
	m, err := c.Do(ctx, c.B().Arbitrary(command).Keys(key).Args(args...).Build()).ToMessage()
	if err != nil && !rueidis.IsRedisNil(err) {
		err = fmt.Errorf("redis: %s: %w", command, err)
	}
	return m, err
}

// count sends a command whose result is a number, and announces the change for name.
func (e *Editor) count(ctx context.Context, name, command, key string, args ...string,
) (int64, error) {
	m, err := e.do(ctx, command, key, args...)
	if err != nil {
		return 0, err
	}
	e.announce(ctx, name)
	return m.AsInt64()
}

func (e *Editor) channel() string { return e.store.users + ":changed" }

// announce tells [Editor.Watch] on all nodes. If it fails, their caches expire by themselves.
func (e *Editor) announce(ctx context.Context, name string) {
	if c, err := e.store.connected(ctx); err == nil {
		_ = c.Do(ctx, c.B().Publish().Channel(e.channel()).Message(name).Build())
	}
}

// watchRetry is the pause after a subscription has failed.
const watchRetry = 2 * time.Second

// Watch removes users from the cache of a when an Editor of any node changes them, until ctx ends.
// Their clients are checked again. Without Watch, or while Redis is unavailable, that takes a
// minute.
func (e *Editor) Watch(ctx context.Context, a *source.Authenticator) {
	link := access.LinksOf(a)[0]
	for ctx.Err() == nil {
		if c, err := e.store.connected(ctx); err == nil {
			// The Authenticator reports it if Redis fails.
			_ = c.Receive(ctx, c.B().Subscribe().Channel(e.channel()).Build(),
				func(m rueidis.PubSubMessage) {
					link.Forget(m.Message)
					link.CheckHere() // Redis tells the other nodes
				})
		}
		syncx.Sleep(ctx, watchRetry)
	}
}

// Users says for each user whether it may connect.
func (e *Editor) Users(ctx context.Context) (map[string]bool, error) {
	users := make(map[string]bool)
	for cursor := uint64(0); ; {
		m, err := e.do(ctx, "HSCAN", e.store.users, strconv.FormatUint(cursor, 10), "COUNT", "1000")
		if err != nil {
			return nil, err
		}
		found, err := m.AsScanEntry()
		if err != nil {
			return nil, fmt.Errorf("redis: HSCAN: %w", err)
		}
		for i := 0; i+1 < len(found.Elements); i += 2 {
			var u record
			users[found.Elements[i]] = json.Unmarshal([]byte(found.Elements[i+1]), &u) == nil &&
				u.Allow
		}
		cursor = found.Cursor
		if cursor == 0 {
			return users, nil
		}
	}
}

// setPassword puts the hash of a password into the fields of a user.
func (e *Editor) setPassword(ctx context.Context, fields map[string]any, text string) error {
	select {
	case e.hashes <- struct{}{}:
		defer func() { <-e.hashes }()
	case <-ctx.Done():
		return ctx.Err()
	}
	hash, err := password.Make(e.scheme, []byte(text))
	if err != nil {
		return refusal{fs.ErrInvalid, err.Error()}
	}
	fields["password"] = hash
	fields["described"] = true
	delete(fields, "salt")
	return nil
}

// AddUser stores a new user.
func (e *Editor) AddUser(ctx context.Context, name, pw string, allow bool) error {
	if name == "" || len(name) > 65535 || !utf8.ValidString(name) || strings.Contains(name, "\x00") {
		return refusal{fs.ErrInvalid, "a user name is UTF-8 of 1 to 65,535 bytes, without U+0000"}
	}
	fields := map[string]any{"allow": allow}
	if err := e.setPassword(ctx, fields, pw); err != nil {
		return err
	}
	data, err := json.Marshal(fields)
	if err != nil {
		return err
	}
	added, err := e.count(ctx, name, "HSETNX", e.store.users, name, string(data))
	if err == nil && added == 0 {
		return refusal{fs.ErrExist, "the user exists already"}
	}
	return err
}

// replace sets a field only if it still has the value that was read, so that a change neither
// undoes another one nor brings a deleted user back.
const replace = `if redis.call('HGET', KEYS[1], ARGV[1]) ~= ARGV[2] then return 0 end
redis.call('HSET', KEYS[1], ARGV[1], ARGV[3])
return 1`

// ChangeUser keeps the password if pw is empty, the previous value of allow if that is nil, and all
// other fields. It returns whether the user may connect now.
func (e *Editor) ChangeUser(ctx context.Context, name, pw string, allow *bool) (bool, error) {
	c, err := e.store.connected(ctx)
	for err == nil {
		var before, after string
		var allowed, replaced bool
		before, after, allowed, err = e.changed(ctx, name, pw, allow)
		if err != nil {
			break
		}
		replaced, err = c.Do(ctx, c.B().Eval().Script(replace).Numkeys(1).Key(e.store.users).
			Arg(name, before, after).Build()).AsBool()
		if replaced {
			e.announce(ctx, name)
			return allowed, nil
		}
	}
	return false, err
}

// changed reads a user, and returns its JSON before and after the change.
func (e *Editor) changed(ctx context.Context, name, pw string, allow *bool,
) (before, after string, allowed bool, err error) {
	m, err := e.do(ctx, "HGET", e.store.users, name)
	if rueidis.IsRedisNil(err) {
		return "", "", false, errNoUser
	} else if err != nil {
		return "", "", false, err
	}
	before, _ = m.ToString() // HGET returns a string
	var fields map[string]any
	d := json.NewDecoder(strings.NewReader(before))
	d.UseNumber()
	if d.Decode(&fields) != nil || fields == nil {
		return "", "", false, refusal{
			fs.ErrInvalid, "the stored user is no JSON object; delete it, and add it again",
		}
	}
	if allow != nil {
		fields["allow"] = *allow
	}
	if pw != "" {
		if err := e.setPassword(ctx, fields, pw); err != nil {
			return "", "", false, err
		}
	}
	data, err := json.Marshal(fields)
	return before, string(data), fields["allow"] == true, err
}

func (e *Editor) rulesOf(name string) string { return e.store.rules + ":" + name }

// DeleteUser deletes a user, and then its rules.
func (e *Editor) DeleteUser(ctx context.Context, name string) error {
	users, err := e.count(ctx, name, "HDEL", e.store.users, name)
	if err != nil {
		return err
	}
	rules, err := e.count(ctx, name, "DEL", e.rulesOf(name))
	if err == nil && users+rules == 0 {
		return errNoUser
	}
	return err
}

// Rules returns the stored rules for a name, by topic filter. The name need not be that of a user,
// because Source.ACL may look rules up by ClientID.
func (e *Editor) Rules(ctx context.Context, name string) (map[string]string, error) {
	m, err := e.do(ctx, "HGETALL", e.rulesOf(name))
	if err != nil {
		return nil, err
	}
	return m.AsStrMap()
}

// SetRule adds or replaces the rule for a filter with an access number.
func (e *Editor) SetRule(ctx context.Context, name, filter string, access int) error {
	if _, err := e.store.rule(filter, strconv.Itoa(access)); err != nil {
		return refusal{fs.ErrInvalid, err.Error()}
	}
	_, err := e.count(ctx, name, "HSET", e.rulesOf(name), filter, strconv.Itoa(access))
	return err
}

// DeleteRule deletes the rule for a filter.
func (e *Editor) DeleteRule(ctx context.Context, name, filter string) error {
	deleted, err := e.count(ctx, name, "HDEL", e.rulesOf(name), filter)
	if err == nil && deleted == 0 {
		return refusal{fs.ErrNotExist, "rule not found"}
	}
	return err
}
