#!/bin/sh
exec start
