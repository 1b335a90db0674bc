mod links;
mod timeout;
