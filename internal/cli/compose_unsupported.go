package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"
)

// unsupported is a group of Docker's flags or commands that `wherry compose` refuses. docs/reference/compose.md has a row for each.
type unsupported struct {
	// commands lists the commands that have the flags. "compose" stands for the place before the command.
	commands string
	// flags has entries such as "watch", "watch,w" with a shorthand, or "rmi=" with a value. Without flags, the commands
	// themselves are refused.
	flags  string
	remedy string
}

func unsupportedByCompose() []unsupported {
	return []unsupported{
		{"compose", "ansi= progress= parallel= compatibility all-resources verbose", "leave it out"},
		{"compose down ps logs exec run restart stop start pull config ls", "dry-run", "only `up --dry-run` exists"},
		{"up", "watch,w", "run `up -d --build` after a change"},
		{"up", "attach-dependencies", "name the services with `--attach`"},
		{"up", "renew-anon-volumes,V", "`down -v SERVICE` moves all of a service's volumes to the trash"},
		{"up", "menu quiet-build", "leave it out"},
		{"down", "rmi=", "use `wherry image prune` or `wherry image remove`"},
		{"start", "wait wait-timeout=", "use `up --no-recreate --wait`"},
		{"ps", "orphans", "name the services; orphans are always listed"},
		{"ls", "filter=", "use `grep`"},
		{"exec", "privileged", "use `-u root`, or set `privileged` in the file"},
		{"cp", "all", "without `--index`, it copies to all containers of `up`"},
		{"run", "cap-add= cap-drop= label,l= env-from-file=", "set the key in a second file, and name both files with `-f`"},
		{"run", "use-aliases", "only the containers of `up` have names: use `up -d SERVICE`"},
		{"run", "quiet,q quiet-build", "leave it out; only the command writes to standard output"},
		{"pull", "policy=", "`pull` always pulls, and `up` pulls the missing images"},
		{"config", "environment variables hash= models no-consistency no-env-resolution no-interpolate no-normalize no-path-resolution " +
			"resolve-image-digests lock-image-digests", "use `docker compose config`, which reads the same files"},
		{commands: "build", remedy: "use `up --build`"},
		{commands: "create", remedy: "use `up --no-start`"},
		{commands: "scale", remedy: "use `up -d --scale SERVICE=NUMBER`"},
		{"rm", "volumes,v", "`down -v SERVICE` moves all of a service's volumes to the trash"},
		{commands: "kill pause unpause", remedy: "use `stop -t 1` and `start`, or `exec SERVICE kill -SIGNAL 1`"},
		{commands: "wait", remedy: "use `up --exit-code-from SERVICE`"},
		{commands: "watch", remedy: "run `up -d --build` after a change"},
		{commands: "images", remedy: "`ps` shows the images"},
		{commands: "top", remedy: "use `exec SERVICE ps`"},
		{commands: "attach", remedy: "use `wherry attach` with the ID that `ps -q SERVICE` prints"},
		{commands: "events stats volumes", remedy: "use `wherry events`, `wherry top pods` or `wherry volume list`, with `-n NAMESPACE`"},
		{commands: "version", remedy: "use `wherry version`"},
		{commands: "bridge", remedy: "use `convert`"},
		{commands: "commit export publish push", remedy: "use Docker for this"},
	}
}

// refuseUnsupported adds Docker's other flags and commands to `wherry compose`. They are hidden, and fail with their remedies.
func refuseUnsupported(compose *cobra.Command) {
	commands := map[string]*cobra.Command{compose.Name(): compose}
	for _, sub := range compose.Commands() {
		commands[sub.Name()] = sub
	}
	for _, u := range unsupportedByCompose() {
		for name := range strings.FieldsSeq(u.commands) {
			if u.flags == "" {
				compose.AddCommand(refusedCommand(name, u.remedy))
			}
			for flag := range strings.FieldsSeq(u.flags) {
				addRefusedFlag(commands[name], flag, u.remedy)
			}
		}
	}
}

func refusedCommand(name, remedy string) *cobra.Command {
	return &cobra.Command{
		Use:                name,
		Short:              "Not supported: " + remedy,
		Hidden:             true,
		DisableFlagParsing: true,
		RunE: func(*cobra.Command, []string) error {
			return fmt.Errorf("`wherry compose %s` is not supported: %s", name, remedy)
		},
	}
}

func addRefusedFlag(cmd *cobra.Command, entry, remedy string) {
	names, hasValue := strings.CutSuffix(entry, "=")
	name, shorthand, _ := strings.Cut(names, ",")
	f := cmd.Flags()
	if hasValue {
		f.StringP(name, shorthand, "", "")
	} else {
		f.BoolP(name, shorthand, false, "")
	}
	flag := f.Lookup(name)
	flag.Hidden = true
	affected := append([]*cobra.Command{cmd}, cmd.Commands()...)
	for _, c := range affected {
		next := c.RunE
		c.RunE = func(c *cobra.Command, args []string) error {
			if flag.Changed {
				return fmt.Errorf("--%s is not supported: %s", name, remedy)
			}
			return next(c, args)
		}
	}
}
