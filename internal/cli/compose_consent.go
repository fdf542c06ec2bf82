package cli

import (
	"crypto/rand"
	"os"
	"path/filepath"

	"github.com/wherry-project/wherry/internal/base/atomicfile"
)

// consentKey returns the user's deploy.Config.ConsentKey, and creates it at the first use. After its loss, `up` only asks once more.
func consentKey() ([]byte, error) {
	cache, err := cacheDir()
	if err != nil {
		return nil, err
	}
	file := filepath.Join(cache, "consent.key")
	if key, err := os.ReadFile(file); err == nil && len(key) > 0 {
		return key, nil
	}
	if err := os.MkdirAll(filepath.Dir(file), 0o700); err != nil {
		return nil, err
	}
	key := []byte(rand.Text())
	return key, atomicfile.Write(file, key, 0o600)
}

// cacheDir returns the directory of the user's files that may be lost at any time. It need not exist.
func cacheDir() (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	return filepath.Join(cache, "wherry"), nil
}
