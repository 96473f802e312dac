CREATE TABLE orders (number integer PRIMARY KEY, item text NOT NULL);
