// Gin keeps sessions with gin-contrib/sessions. It has the first three routes that `shops.py` describes.
//
// Its arguments are the address of Redis, and the address to listen on.
package main

import (
	"errors"
	"log"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/gin-contrib/sessions"
	sessionredis "github.com/gin-contrib/sessions/redis"
	"github.com/gin-gonic/gin"
	"github.com/gomodule/redigo/redis"
	"github.com/gorilla/securecookie"
)

// save stores a value in the session, and replies with that value.
func save(c *gin.Context, key, value string) {
	session := sessions.Default(c)
	session.Set(key, value)
	if err := session.Save(); err != nil {
		c.String(http.StatusInternalServerError, err.Error())
		return
	}
	c.String(http.StatusOK, value)
}

func main() {
	address := os.Args[1]
	os.Setenv("SESSION_SECRET", "a secret that all pods share")
	gin.SetMode(gin.ReleaseMode)
	router := gin.New()
	// Manual: use/frameworks#gin redis.Pool

	router.GET("/login/:name", func(c *gin.Context) {
		save(c, "user", c.Param("name"))
	})
	router.GET("/user", func(c *gin.Context) {
		name, isLoggedIn := sessions.Default(c).Get("user").(string)
		if !isLoggedIn {
			name = "anonymous"
		}
		c.String(http.StatusOK, name)
	})
	router.GET("/cart/:item", func(c *gin.Context) {
		cart, _ := sessions.Default(c).Get("cart").(string)
		save(c, "cart", strings.TrimPrefix(cart+","+c.Param("item"), ","))
	})
	log.Fatal(router.Run(os.Args[2]))
}
