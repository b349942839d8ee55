// Package config reads the settings of the server from flags, environment variables
// and a YAML file. The file has the keys of comqtt's files, and additional ones.
//
//	l, err := config.Load(os.Args[1:], os.Environ(), os.Stderr)
//
// The structs in config.go, sources.go and bridges.go define all settings. The tags of their fields
// have the key, the flag, the default and the description. The decoder, the flags with their help,
// the environment variables, the JSON Schema for editors (schema.json) and the output of
// -print-config are derived from them.
//
// A flag overrides an environment variable, which overrides the file, which overrides the default.
// The environment variable of a key is SHOAL_ and the key in capitals, such as SHOAL_MQTT_TCP. A
// key without a value in the file, such as "password:", keeps its default; only for the address of
// a listener it means none. A key that protects something must have a value; see empty.go.
// ${NAME} in a value is replaced by the environment variable NAME.
//
// What a file says takes effect, or it is refused with the line and a remedy. Settings that the
// file itself switches off, as comqtt's files do with "way: 0", give a warning.
//
// Sources of users and bridges have a name and a type, which says what their other keys are. The
// keys of comqtt for one source and one bridge are translated into these in comqtt.go.
//
// This package does not create a broker. Package internal/server/program does that.
package config
