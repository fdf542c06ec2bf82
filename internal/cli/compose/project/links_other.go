//go:build !linux

package project

// watch notices no change, because no node runs on this system.
func watch(path string) (finish func(home string) Location) {
	at := Locate(path)
	return func(string) Location { return at }
}

// Expected follows every link, for the same reason.
func (p *Project) Expected(path string) string { return FollowLinks(path) }
