package config

import (
	"errors"
	"fmt"
	"maps"
	"reflect"
	"regexp"
	"slices"
	"strings"
)

// Since 2.6.6, comqtt lets a variable such as COMQTT_MQTT_TCP override a key of its file. Those
// variables apply here too, after the file and before Shoal's own.

const comqttPrefix = "COMQTT_"

func comqttVariable(path string) string {
	return comqttPrefix + strings.TrimPrefix(variable(path), "SHOAL_")
}

// ofKubernetes matches the NAME=value that Kubernetes sets for each Service. A Service whose name
// starts with comqtt has such variables, which may even have the name of a key.
var ofKubernetes = regexp.MustCompile(
	`^\w*_(SERVICE_HOST=|SERVICE_PORT|PORT_\d+_(TCP|UDP|SCTP)|PORT=(tcp|udp|sctp)://)`)

// readComqttEnvironment applies comqtt's variables, and warns of each that has no effect.
func (l *Loaded) readComqttEnvironment(env map[string]string) error {
	keys := make(map[string]leaf)
	for _, key := range leaves(&l.Config) {
		if key.is == "type" {
			continue
		}
		for _, name := range key.keys {
			keys[comqttVariable(strings.TrimSuffix(key.path, key.key)+name)] = key
		}
	}
	dead := make(map[string]string)
	for path, reason := range deadKeys {
		dead[comqttVariable(path)] = reason
	}
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(env)) {
		warn := func(text string) { l.Notes = append(l.Notes, "environment variable "+name+" "+text) }
		switch key, isKey := keys[name]; {
		case !strings.HasPrefix(name, comqttPrefix), ofKubernetes.MatchString(name + "=" + env[name]):
		case dead[name] != "":
			l.Dead = append(l.Dead, DeadKey{name, "the environment", dead[name]})
		case !isKey:
			warn(belongsToNoKey(name, slices.Collect(maps.Keys(keys))))
		case l.File == "":
			warn("has no effect without a file, as in comqtt; use " + variable(key.path))
		case key.value.Kind() == reflect.Slice:
			warn("has no effect for a list, as in comqtt; use " + variable(key.path))
		default:
			if err := l.overrideAsComqtt(key, name, env[name]); err != nil {
				errs = append(errs, fmt.Errorf("environment variable %s: %w", name, err))
			}
		}
	}
	return errors.Join(errs...)
}

// overrideAsComqtt is override, except that an empty variable clears every key that comqtt's files
// may leave empty.
func (l *Loaded) overrideAsComqtt(key leaf, name, value string) error {
	l.variables.remember(key.field, true, name, value)
	if !key.isBlank(value) ||
		key.empty == emptyRefused && !slices.Contains(bareInComqtt, key.path) {
		return l.override(key, name, value)
	}
	l.Notes = append(l.Notes, "environment variable "+name+" is empty, and clears "+key.path)
	l.origins[key.path] = name
	key.value.SetZero()
	return nil
}
