<server/>
